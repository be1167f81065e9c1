package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Written returns the bytes that went to the machine's disks since it started, by who wrote them: each supervised
// process, "pods", and "other", which is mostly the file system's journal. sys is where sysfs is mounted. The map is
// empty if the kernel does not count.
func Written(sys string) map[string]int64 {
	root := filepath.Join(sys, "fs/cgroup")
	all := map[string]int64{}
	groups := map[string]string{"pods": "kubepods"}
	entries, _ := os.ReadDir(filepath.Join(root, "cairn")) // none without cgroup v2
	for _, e := range entries {
		if e.IsDir() {
			groups[e.Name()] = filepath.Join("cairn", e.Name())
		}
	}
	var sum int64
	for name, dir := range groups {
		if n := written(sys, filepath.Join(root, dir)); n > 0 {
			all[name] = n
			sum += n
		}
	}
	if total := written(sys, root); total > sum {
		all["other"] = total - sum
	}
	return all
}

// written adds up a group's io.stat. It leaves out devices without hardware, such as zram and loop devices.
func written(sys, group string) (sum int64) {
	text, _ := os.ReadFile(filepath.Join(group, "io.stat")) // none without the controller
	for line := range strings.Lines(string(text)) {
		var device string
		var read, wrote int64
		if _, err := fmt.Sscanf(line, "%s rbytes=%d wbytes=%d", &device, &read, &wrote); err != nil {
			continue
		}
		if _, err := os.Stat(filepath.Join(sys, "dev/block", device, "device")); err == nil {
			sum += wrote
		}
	}
	return sum
}
