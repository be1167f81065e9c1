package remote

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
)

// Caller is the user for whom a request comes over a link.
type Caller struct {
	User  string
	Level Level
}

// CallerOf returns the caller that the headers name. Only those of a link may be believed.
func CallerOf(h http.Header) (Caller, error) {
	user, err := url.QueryUnescape(h.Get(UserHeader))
	c := Caller{User: user, Level: Level(h.Get(LevelHeader))}
	if err != nil || !c.Level.Includes(View) {
		return Caller{}, errors.New("the request names no valid user and level")
	}
	return c, nil
}

// Name writes c into the headers, in the place of any other caller.
func (c Caller) Name(h http.Header) {
	h.Set(UserHeader, url.QueryEscape(c.User))
	h.Set(LevelHeader, string(c.Level))
}

// Highest returns the highest level for which granted is true, or "".
func Highest(granted func(Level) bool) Level {
	for _, level := range slices.Backward(Levels) {
		if granted(level) {
			return level
		}
	}
	return ""
}

// Lower returns the lower of two levels, or "" if one is not known.
func Lower(a, b Level) Level {
	return Highest(func(l Level) bool { return a.Includes(l) && b.Includes(l) })
}

// maxKeyFile bounds the input of the level operate, in bytes. So much stays in a machine's memory.
const maxKeyFile = 64 << 10

// Input returns the standard input of c's command. Only admin may fill the disk. Operate sends at most the key of a backup.
func (c Caller) Input(r *http.Request) io.ReadCloser {
	switch c.Level {
	case Admin:
		return r.Body
	case Operate:
		return http.MaxBytesReader(nil, r.Body, maxKeyFile)
	}
	return http.NoBody
}
