// Package loadavg tells whether a machine has more work than it can do, by the load average of proc_loadavg(5).
package loadavg

import (
	"fmt"
	"os"
	"runtime"
)

// Path is the kernel's file. In a container it tells the host's load.
const Path = "/proc/loadavg"

// overload is the load per CPU above which threads wait longer than they run.
const overload = 2

// Load is how busy a machine is.
type Load struct {
	// Average is the number of threads that ran, or waited for a CPU or a disk, over about the last minute.
	Average float64 `json:"average"`
	// Runnable is the number of threads that run or wait for a CPU at this moment, without the one that asks.
	Runnable int `json:"runnable"`
	CPUs     int `json:"cpus"`
}

// Read returns the load in the file at path, which is Path on a machine. With an error it returns the zero Load, which is not overloaded.
func Read(path string) (Load, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Load{}, err
	}
	l := Load{CPUs: runtime.NumCPU()}
	var longer float64 // the averages of 5 and 15 minutes
	if _, err := fmt.Sscanf(string(data), "%f %f %f %d/", &l.Average, &longer, &longer, &l.Runnable); err != nil {
		return Load{}, fmt.Errorf("parse %s: %w", path, err)
	}
	l.Runnable--
	return l, nil
}

// Overloaded reports whether threads have waited longer than they ran. It follows a change with a delay of a minute or more.
func (l Load) Overloaded() bool { return l.Average > float64(overload*l.CPUs) }

// Contended reports whether more threads wait for a CPU than have one, at this moment.
func (l Load) Contended() bool { return l.Runnable > overload*l.CPUs }

// String returns the load for people, such as "0.42 on 4 CPUs".
func (l Load) String() string {
	if l.CPUs == 1 {
		return fmt.Sprintf("%.2f on 1 CPU", l.Average)
	}
	return fmt.Sprintf("%.2f on %d CPUs", l.Average, l.CPUs)
}
