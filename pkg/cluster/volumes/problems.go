package volumes

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cairn-os/cairn/pkg/problem"
)

// Problem is what is wrong with a volume. Most keep the pods of a claim from starting.
type Problem struct {
	Code   problem.Code
	Text   string // names the claim
	Advice string // has the command that resolves it
}

// Problems compares the list with the disks.
func (l List) Problems() []Problem {
	var all []Problem
	dirs, err := l.Scan()
	if err != nil {
		all = append(all, Problem{problem.VolumeUnreadable, "the volumes cannot be read: " + err.Error(), "Check their disk."})
	}
	for _, v := range l.Volumes {
		if p, found := l.problemOf(v, dirs); found {
			all = append(all, p)
		}
	}
	for _, d := range dirs {
		if d.Superseded {
			all = append(all, Problem{
				problem.VolumeSuperseded,
				fmt.Sprintf("%s was recovered from a backup on another machine; the trash keeps the files that it had here, which may be newer", d.ClaimName()),
				fmt.Sprintf("To read them, run `cairnctl volumes restore %s --claim %s-old`. To delete them, run `cairnctl volumes remove %[1]s`.", d.ID, d.ClaimName()),
			})
		}
	}
	for _, claim := range l.Waiting {
		if d, found := Predecessor(dirs, claim); found {
			all = append(all, Problem{
				problem.VolumeHasOldFiles,
				fmt.Sprintf("the new claim %s waits, because this machine has files of an earlier claim with that name", claim),
				fmt.Sprintf("Run `cairnctl volumes restore %s` to use them, or `cairnctl volumes create-empty %s` to start without them.", d.ID, claim),
			})
		}
	}
	return all
}

func (l List) problemOf(v Volume, dirs []Directory) (p Problem, found bool) {
	if v.Node == l.Node {
		return l.missing(v, dirs)
	}
	here := slices.IndexFunc(dirs, func(d Directory) bool { return d.State == Elsewhere && d.Name == v.Name })
	if here >= 0 && (v.NodeGone || !isShared(v.Path)) {
		return Problem{
			problem.VolumeMisplaced,
			fmt.Sprintf("this machine has the directory of the volume %s, which is bound to the node %s", v.ClaimName(), v.Node),
			l.adviceForStray(v),
		}, true
	}
	if d, kept := Predecessor(dirs, v.ClaimName()); kept {
		return Problem{
			problem.VolumeHasOldFiles,
			fmt.Sprintf("the claim %s has a new volume on %s, but this machine has files of an earlier claim with that name", v.ClaimName(), v.Node),
			fmt.Sprintf("To use them, begin with `cairnctl volumes move %s %s` on a server. To delete them, run `cairnctl volumes remove %s`.", v.ClaimName(), l.Node, d.ID),
		}, true
	}
	if !v.NodeGone {
		return p, false
	}
	p.Code = problem.VolumeNodeGone
	p.Text = fmt.Sprintf("the volume %s is on the node %s, which does not exist any more", v.ClaimName(), v.Node)
	remedy := fmt.Sprintf("run `cairnctl volumes create-empty %s`", v.ClaimName())
	switch {
	case !v.MadeByProvisioner():
		remedy = fmt.Sprintf("run `kubectl delete pvc -n %s %s`", v.Namespace, v.Claim)
	case v.Backup:
		remedy = v.RecoverAdvice(v.Node) + ". To start without its files, " + remedy
	}
	p.Advice = "Let the machine with its disk join. If the disk is lost, " + remedy + "."
	return p, true
}

// adviceForStray says what to do with this machine's directory of v, which is bound to another node.
func (l List) adviceForStray(v Volume) string {
	move := fmt.Sprintf("`cairnctl volumes move %s %s` on a server", v.ClaimName(), l.Node)
	if v.NodeGone {
		return fmt.Sprintf("Run %s; after a new hostname, the cluster does that within three minutes.", move)
	}
	return fmt.Sprintf("If %s has the directory too, compare the files first: one copy is old. To use the files here, run %s. "+
		"To delete them, run `cairnctl volumes remove %s` here. After a new hostname, the cluster moves the volume within three minutes.",
		v.Node, move, v.Name)
}

// missing returns the problem of a volume of this machine that lacks its directory.
func (l List) missing(v Volume, dirs []Directory) (p Problem, found bool) {
	_, err := os.Stat(v.Path)
	if err == nil {
		return p, false
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return Problem{problem.VolumeUnreadable, fmt.Sprintf("the volume %s cannot be read: %v", v.ClaimName(), err), "Check its disk."}, true
	}
	p.Code = problem.VolumeMissing
	p.Text = fmt.Sprintf("the directory of the volume %s is missing on this machine", v.ClaimName())
	createEmpty := fmt.Sprintf("`cairnctl volumes create-empty %s`", v.ClaimName())
	d, kept := Predecessor(dirs, v.ClaimName())
	for _, deleted := range dirs { // the cluster went back to a time when it had the volume
		if deleted.State == Deleted && deleted.Name == v.Name {
			d, kept = deleted, true
		}
	}
	switch {
	case !v.MadeByProvisioner():
		p.Advice = fmt.Sprintf("Mount its disk, or create %s.", v.Path)
	case kept:
		p.Advice = fmt.Sprintf("Its files are still here: run `cairnctl volumes restore %s`.", d.ID)
	case len(l.Dirs) > 0 && !sameFile(filepath.Dir(v.Path), l.Dirs[0]):
		p.Advice = fmt.Sprintf("Mount the disk with %s. If the disk is lost, run %s.", filepath.Dir(v.Path), createEmpty)
	case v.Backup:
		p.Advice = fmt.Sprintf("To get its files back, %s. To start without them, run %s.", v.RecoverAdvice(v.ClaimName()), createEmpty)
	default:
		p.Advice = fmt.Sprintf("To start without its files, run %s.", createEmpty)
	}
	return p, true
}

// Predecessor returns an orphaned directory with files of a claim, given as NAMESPACE/CLAIM. It is what remains when a disk outlives its
// cluster, or when the cluster goes back to a time before the claim.
func Predecessor(dirs []Directory, claim string) (Directory, bool) {
	for _, d := range dirs {
		if d.State == Orphaned && d.ClaimName() == claim && !isEmpty(d.Path) {
			return d, true
		}
	}
	return Directory{}, false
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}
