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

// Input returns the standard input of c's command. Only admin has commands that read one, and no other level may fill the disk.
func (c Caller) Input(r *http.Request) io.ReadCloser {
	if c.Level != Admin {
		return http.NoBody
	}
	return r.Body
}
