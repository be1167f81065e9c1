package airgap

import (
	"errors"
	"io/fs"
	"time"

	"github.com/cairn-os/cairn/pkg/problem"
)

// After a failure that may pass, an archive is tried again after firstRetry, and then four times as late, up to lastRetry. Each attempt
// may write all of its images.
const firstRetry, lastRetry = time.Minute, 24 * time.Hour

// tooLarge says that the disk lacks room for an import.
type tooLarge struct {
	need     Space
	shortage string
}

func (t *tooLarge) Error() string { return t.shortage }

// failure is the last attempt to import an archive.
type failure struct {
	mark  string // of the archive then
	err   error
	at    time.Time
	pause time.Duration
}

// after returns the failure that follows f, which may be zero.
func (f failure) after(mark string, err error) failure {
	next := failure{mark: mark, err: err, at: time.Now(), pause: firstRetry}
	if f.err != nil && f.mark == mark {
		next.pause = min(4*f.pause, lastRetry)
	}
	return next
}

// stands reports whether another attempt, at an archive that has mark now, is not worth its while yet.
func (f failure) stands(mark string, disk Disk) bool {
	_, isInvalid := errors.AsType[invalid](f.err)
	large, isLarge := errors.AsType[*tooLarge](f.err)
	switch {
	case f.err == nil || f.mark != mark:
		return false
	case isInvalid || errors.Is(f.err, errBeyondDisk):
		return true
	case isLarge:
		large.shortage = disk.shortage(large.need)
		return large.shortage != ""
	}
	return time.Since(f.at) < f.pause
}

// problem describes the failure without the words of containerd, which are in the log.
func (f failure) problem(path string) problem.Problem {
	if why, ok := errors.AsType[invalid](f.err); ok {
		return problem.ImageArchiveInvalid.New(object(path), "%s", why)
	}
	if _, ok := errors.AsType[*tooLarge](f.err); ok {
		return problem.ImageArchiveTooLarge.New(object(path), "%s", f.err)
	}
	if errors.Is(f.err, errBeyondDisk) {
		return problem.ImageArchiveTooLarge.New(object(path), "%s", errBeyondDisk).WithRemedy("Delete the file.")
	}
	if unread, ok := errors.AsType[*fs.PathError](f.err); ok {
		return problem.ImageImportFailed.New(object(path), "it cannot be read: %s", unread.Err)
	}
	return problem.ImageImportFailed.New(object(path), "containerd did not import it")
}

func object(path string) string { return "file " + path }
