// Package inspect asks all parts of a running machine for their state, and returns its status with the list of its problems. cairnctl, the
// screen, the metrics and the Node's condition all use it, so they cannot disagree.
//
// Any part may be down or hang. Each question has a time limit, and a missing answer is a problem.
package inspect

import (
	"context"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/redact"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/socketapi"
	"github.com/cairn-os/cairn/pkg/machine/hardware"
	"github.com/cairn-os/cairn/pkg/machine/machineapi"
	"github.com/cairn-os/cairn/pkg/problem"
)

// daemonTimeout and initTimeout bound the question for the status: cairnd may hang, and a person waits.
const (
	daemonTimeout = 3 * time.Second
	initTimeout   = 1500 * time.Millisecond
)

// Paths say where a machine's files and sockets are.
type Paths struct {
	Root       string // of the file system
	ResolvConf string
	Daemon     string // cairnd's socket
	Init       string
	Store      string // its admin socket
	Control    string
	Node       string
}

// OwnPaths returns those of the machine that this process runs on.
func OwnPaths() Paths {
	return Paths{
		Root: "/", ResolvConf: "/etc/resolv.conf", Daemon: machineapi.Path, Init: initctl.Path,
		Store: layout.StoreAdminSocket, Control: layout.ControlSocket, Node: layout.NodeSocket,
	}
}

// Inspector inspects one machine. It may be used concurrently.
type Inspector struct {
	paths   Paths
	secrets *redact.Redactor
	// disks has the questions to disks that have not ended. So a disk that hangs holds one thread, however often it is asked.
	disks singleflight.Group
}

// New returns the Inspector of the machine at p.
func New(p Paths) *Inspector { return &Inspector{paths: p, secrets: &redact.Redactor{Root: p.Root}} }

func (i *Inspector) path(name string) string { return filepath.Join(i.paths.Root, name) }

// Basic returns what cairnd knows. Its problems may be ten seconds old. If cairnd is down or hangs, it returns init's part.
func (i *Inspector) Basic(ctx context.Context) (status.Status, error) {
	asking, cancel := context.WithTimeout(ctx, daemonTimeout)
	defer cancel()
	st, err := machineapi.NewClient(i.paths.Daemon).Status(asking)
	hangs := socketapi.TimedOut(err)
	if !hangs && !socketapi.Down(err) {
		return st, err
	}
	asking, cancel = context.WithTimeout(ctx, initTimeout)
	defer cancel()
	st, err = initctl.Client{Path: i.paths.Init}.Status(asking)
	for n, p := range st.Processes {
		if hangs && p.Name == "cairnd" && p.State == "ready" {
			st.Processes[n].State, st.Processes[n].SinceS = status.Silent, 0 // init has not noticed it yet
		}
	}
	return st, err
}

// Local completes a basic status by what the machine's own files tell. That costs next to nothing.
func (i *Inspector) Local(ctx context.Context, st status.Status) status.Status {
	reported := i.addLocal(ctx, &st)
	return i.conclude(st, reported)
}

// Full returns the whole status. It also asks the store, the cluster, the name servers and the disks, which may take ten seconds.
func (i *Inspector) Full(ctx context.Context) (status.Status, error) {
	var asking sync.WaitGroup
	var store *status.Store
	var silent []string
	var worn *status.Wear
	asking.Go(func() { store = i.store(ctx) })
	asking.Go(func() { silent = i.silentNameServers(ctx) })
	asking.Go(func() { worn = i.wear(ctx) })
	st, err := i.Basic(ctx)
	if err != nil {
		return st, err
	}
	reported := i.addLocal(ctx, &st)
	st.Drivers, st.Hardware, st.Encryption, st.NameServers = i.drivers(), hardware.Read(i.paths.Root), i.encryption(), i.nameServers()
	asking.Wait()
	st.Store, st.SilentNameServers, st.Wear = store, silent, worn
	st.ServersElsewhere = i.serversElsewhere(st)
	cluster := i.redact(i.cluster(ctx, st))
	if w := status.WorkloadsOf(cluster); !w.Empty() {
		st.Workloads = &w
	}
	return i.conclude(st, slices.Concat(reported, cluster)), nil
}

// addLocal fills in the fields that files tell, and returns the problems that the processes and the volumes have.
func (i *Inspector) addLocal(ctx context.Context, st *status.Status) (reported problem.List) {
	for _, p := range st.Processes {
		if p.State == "stopped" { // what it knew is old
			continue
		}
		board, err := problem.Read(i.path(problem.Dir), p.Name)
		if err != nil {
			board = problem.List{problem.StatusIncomplete.New("", "%v", err)}
		}
		reported = append(reported, board...)
	}
	st.Overlap, st.Volumes = i.overlap(*st), i.Volumes(ctx)
	return append(i.redact(reported), st.Volumes.List()...)
}

func (i *Inspector) conclude(st status.Status, reported problem.List) status.Status {
	st.Redact(i.secrets.String)
	st.Conclude(time.Now(), reported...)
	return st
}

func (i *Inspector) redact(all problem.List) problem.List {
	for n := range all {
		all[n].Text = i.secrets.String(all[n].Text)
	}
	return all
}
