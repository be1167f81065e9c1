package config

import (
	"slices"
	"strconv"
	"strings"
)

// The users and groups of the image. A workstation has no other way to know them.
var (
	imageUsers  = []string{"root", "rancher", "daemon", "sshd", "nobody"}
	imageGroups = []string{"root", "rancher", "daemon", "tty", "disk", "kmem", "dialout", "audio", "video", "render", "nogroup"}
)

// lacksOwner reports whether user[:group] has a name that a machine with c does not know.
func (c *Config) lacksOwner(owner string) bool {
	known := func(name, file string, inImage []string) bool {
		_, noNumber := strconv.Atoi(name)
		replaced := slices.ContainsFunc(c.WriteFiles, func(f File) bool { return f.Path == file })
		return name == "" || noNumber == nil || replaced || slices.Contains(inImage, name)
	}
	user, group, _ := strings.Cut(owner, ":")
	return !known(user, "/etc/passwd", imageUsers) || !known(group, "/etc/group", imageGroups)
}
