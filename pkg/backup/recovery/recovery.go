//go:build linux

// Package recovery brings volumes whose machine has died back on another one, from the newest backup that has them. Nothing reboots.
//
// It runs on a server, which alone sees the backup and its key. The machine that gets the volumes gets an excerpt with their files and nothing
// else. Package volumes describes the steps, of which only one changes the cluster.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/cluster/volumes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// podPatience is how long a recovery waits for its pods, which may have to pull their images.
	podPatience = 3 * time.Minute
	// controllerPatience is how long it waits for a controller to replace a pod. One that is scaled to zero never does.
	controllerPatience = 30 * time.Second
)

// Cluster is the cluster as one of its servers reaches it.
type Cluster interface {
	// Losses returns what a recovery of a node or a claim brings back. to is the node that the owner has chosen, or "".
	Losses(ctx context.Context, ref, to string) ([]volumes.Loss, error)
	// Answers reports whether the machine of a node runs, though its kubelet may not.
	Answers(ctx context.Context, node string) bool
	// Send passes an excerpt to Receiver.Receive on a node. It fails if reading the excerpt fails.
	Send(ctx context.Context, node string, excerpt io.Reader, id string) error
	// Rebind binds the volumes of l to l.To, and starts their pods anew.
	Rebind(ctx context.Context, l volumes.Loss, id string) error
}

// Request is what the owner asks for.
type Request struct {
	Ref        string // a dead node, or a claim as NAMESPACE/CLAIM
	To         string // a node, or ""
	AllowEmpty bool   // a volume that no backup has starts empty
	DryRun     bool
}

// Recovery is one run of the command.
type Recovery struct {
	Request
	Cluster Cluster
	Own     string // the node of this server
	Library *Library
	// Confirm returns nil if the owner agrees. It is asked again if a backup turns out to be damaged.
	Confirm  func([]Volume) error
	Progress io.Writer
}

// Volume says what becomes of one volume.
type Volume struct {
	Claim string `json:"claim"` // NAMESPACE/CLAIM
	From  string `json:"from"`
	To    string `json:"to"`
	// Backup has its files, as they were at Time. It is "" for a volume that starts empty.
	Backup  string    `json:"backup,omitempty"`
	Time    time.Time `json:"time,omitzero"`
	Bytes   int64     `json:"bytes"`
	Warning string    `json:"warning,omitempty"` // why its pods may not run
}

// Skipped is a volume that stays where it is.
type Skipped struct {
	Claim  string `json:"claim"`
	Reason string `json:"reason"`
	// OptedOut says that no backup was meant to have it, or any other volume of its pods.
	OptedOut bool `json:"opted_out,omitempty"`
}

// Result is what Run did, or with DryRun would do.
type Result struct {
	Volumes []Volume  `json:"volumes"`
	Skipped []Skipped `json:"skipped,omitempty"`
	// Unready are the pods of Volumes that were not ready in time, as NAMESPACE/POD.
	Unready []string `json:"unready,omitempty"`
}

// Err returns an error if something is left that the owner has asked for.
func (r Result) Err() error {
	switch {
	case len(r.Volumes) == 0 && len(r.Skipped) > 0:
		return errors.New("no volume can be recovered; nothing was changed")
	case slices.ContainsFunc(r.Skipped, func(s Skipped) bool { return !s.OptedOut }):
		return errors.New("not all volumes can be recovered")
	case len(r.Unready) > 0:
		return errors.New("the volumes are back, but not all their pods are ready yet; see `cairnctl status`")
	}
	return nil
}

// batch is the losses that one pass over a backup brings to one node.
type batch struct {
	from   *candidate // nil if all volumes start empty
	to     string
	losses []volumes.Loss
}

// Run recovers what it can. The volumes of one Loss come back together or not at all. With an error, the Result has those that did.
func (r Recovery) Run(ctx context.Context) (Result, error) {
	result := Result{Volumes: []Volume{}}
	losses, err := r.Cluster.Losses(ctx, r.Ref, r.To)
	if err != nil || len(losses) == 0 {
		return result, err
	}
	if err := r.checkLost(ctx, losses[0]); err != nil {
		return result, err
	}
	for left := losses; len(left) > 0; {
		batches, err := r.plan(ctx, left, &result)
		if err != nil {
			return result, err
		}
		if r.DryRun {
			result.Volumes = describe(batches...)
			return result, nil
		}
		if left, err = r.apply(ctx, batches, &result); err != nil {
			return result, err
		}
	}
	result.Unready, err = r.awaitPods(ctx, result.Volumes, losses)
	return result, err
}

// checkLost refuses a volume that is still there, before anybody is asked for a key.
func (r Recovery) checkLost(ctx context.Context, l volumes.Loss) error {
	if !l.Dead {
		return r.check(ctx, batch{to: l.To, losses: []volumes.Loss{l}})
	}
	if !l.Volumes[0].NodeGone && r.Cluster.Answers(ctx, l.Node()) {
		return fmt.Errorf("%s is not dead: its node is not Ready, but the machine answers, and its pods may run. "+
			"See `cairnctl --node %[1]s status`, or switch it off", l.Node())
	}
	return nil
}

// plan chooses a backup for each loss, and makes sure that its node can take it. It adds the others to result.Skipped.
func (r Recovery) plan(ctx context.Context, losses []volumes.Loss, result *Result) (batches []batch, err error) {
	for _, l := range losses {
		from, err := r.Library.choose(ctx, l, r.distrusts(l))
		if err != nil {
			return nil, err
		}
		if skipped := r.skipped(l, from); len(skipped) > 0 {
			result.Skipped = append(result.Skipped, skipped...)
		} else if i := slices.IndexFunc(batches, func(b batch) bool { return b.from == from && b.to == l.To }); i >= 0 {
			batches[i].losses = append(batches[i].losses, l)
		} else {
			batches = append(batches, batch{from, l.To, []volumes.Loss{l}})
		}
	}
	for _, b := range batches {
		if err := r.check(ctx, b); err != nil {
			return nil, err
		}
	}
	return batches, nil
}

// distrusts reports whether l is on an agent that the owner has not named. A stolen one can make up a volume with the name of another
// machine's, and say that it lacks the directory.
func (r Recovery) distrusts(l volumes.Loss) bool { return !l.Dead && !l.OnServer && r.To == "" }

// skipped returns the volumes of l if they must stay, with the reason. A claim that has opted out starts empty if it keeps the pod of a
// recovered one from running.
func (r Recovery) skipped(l volumes.Loss, from *candidate) (all []Skipped) {
	wanted := backedUp(l)
	missing := strings.Join(from.lacks(wanted), ", ")
	orEmpty := fmt.Sprintf("To start without its files, run `cairnctl volumes recover %s --allow-empty`", l.Volumes[0].ClaimName())
	var reason string
	switch {
	case !r.AllowEmpty && len(wanted) == 0:
		reason = "it has opted out of backups. " + orEmpty
	case l.To == "":
		reason = l.Obstacle
	case r.AllowEmpty || missing == "":
		return nil
	case r.Library.Source == nil:
		reason = "this server's cairn.backup has no target. Name a backup with --from, or the lost machine's config file with --config. " + orEmpty
	case r.distrusts(l):
		reason = fmt.Sprintf("no usable backup of %s has it. If it sent its backups elsewhere, name them with --from or --config. "+
			"If it may get files from those of servers, add --to %[1]s. %[2]s", l.Node(), orEmpty)
	default:
		reason = fmt.Sprintf("no usable backup has %s. If %s sent its backups elsewhere, name them with --from or --config. %s", missing, l.Node(), orEmpty)
	}
	for _, v := range l.Volumes {
		all = append(all, Skipped{v.ClaimName(), reason, !r.AllowEmpty && len(wanted) == 0})
	}
	return all
}

// contents returns the volumes of b with their present paths, and their sizes in the backup.
func (b batch) contents() (all []backup.Volume) {
	for _, l := range b.losses {
		for _, v := range l.Volumes {
			all = append(all, backup.Volume{Name: v.Name, Namespace: v.Namespace, Claim: v.Claim, Path: v.Path, UsedBytes: b.sizeOf(v)})
		}
	}
	return all
}

func (b batch) has(v volumes.Volume) bool { return b.from != nil && b.from.header.Has(v.Name) }

func (b batch) sizeOf(v volumes.Volume) int64 {
	if !b.has(v) {
		return 0
	}
	all := b.from.header.Volumes
	return max(all[slices.IndexFunc(all, func(held backup.Volume) bool { return held.Name == v.Name })].UsedBytes, 0)
}

func describe(batches ...batch) []Volume {
	all := []Volume{}
	for _, b := range batches {
		for _, l := range b.losses {
			for _, v := range l.Volumes {
				one := Volume{Claim: v.ClaimName(), From: v.Node, To: b.to, Bytes: b.sizeOf(v), Warning: l.Obstacle}
				if b.has(v) {
					one.Backup, one.Time = b.from.Name, b.from.header.Time
				}
				all = append(all, one)
			}
		}
	}
	return all
}

// check asks the node of b whether it could unpack b.
func (r Recovery) check(ctx context.Context, b batch) error {
	contents := b.contents()
	for i := range contents {
		if b.to != r.Own { // another machine keeps the excerpt on its disk while it unpacks that
			contents[i].UsedBytes += min(contents[i].UsedBytes, b.backupBytes())
		}
	}
	return r.send(ctx, b.to, nil, contents, "")
}

// backupBytes returns the size of b's backup, which bounds that of the excerpt.
func (b batch) backupBytes() int64 {
	if b.from == nil {
		return 0
	}
	return b.from.Bytes
}

func (r Recovery) send(ctx context.Context, to string, from *backup.Reader, contents []backup.Volume, id string) error {
	return pipe(ctx,
		func(ctx context.Context, w io.Writer) error { return backup.WriteExcerpt(ctx, w, from, contents) },
		func(excerpt io.Reader) error { return r.Cluster.Send(ctx, to, excerpt, id) })
}

// apply carries the batches out if the owner agrees, and adds them to result. It returns the losses whose backup was damaged.
func (r Recovery) apply(ctx context.Context, batches []batch, result *Result) (again []volumes.Loss, err error) {
	if len(batches) == 0 {
		return nil, nil
	}
	if err := r.Confirm(describe(batches...)); err != nil {
		return nil, err
	}
	for _, b := range batches {
		id := fmt.Sprintf("%08x", rand.Uint32())
		switch err := r.unpack(ctx, b, id); {
		case ctx.Err() != nil:
			return nil, errors.New("interrupted; run the command again to finish")
		case isDamage(err) && b.from != nil:
			r.Library.reject(b.from, err)
			again = append(again, b.losses...)
			continue
		case err != nil:
			return nil, fmt.Errorf("unpack on %s: %w", b.to, err)
		}
		for _, l := range b.losses {
			if err := r.Cluster.Rebind(context.WithoutCancel(ctx), l, id); err != nil {
				return nil, fmt.Errorf("bind %s to %s: %w; run the command again", l.Volumes[0].ClaimName(), b.to, err)
			}
			result.Volumes = append(result.Volumes, describe(batch{b.from, b.to, []volumes.Loss{l}})...)
		}
	}
	return again, nil
}

func (r Recovery) unpack(ctx context.Context, b batch, id string) error {
	if b.from == nil {
		return r.send(ctx, b.to, nil, b.contents(), id)
	}
	fmt.Fprintf(r.Progress, "Unpacking %s on %s.\n", b.from.Name, b.to)
	return r.Library.open(ctx, b.from, r.Library.Meter, func(from *backup.Reader) error {
		if !from.Header.Time.Equal(b.from.header.Time) || b.from.ofServer && !r.Library.Keys.SameCluster(from.Keys) {
			return fmt.Errorf("%s has been replaced meanwhile", b.from.Name)
		}
		return r.send(ctx, b.to, from, b.contents(), id)
	})
}

// awaitPods returns Result.Unready. before is the losses as they were found.
func (r Recovery) awaitPods(ctx context.Context, recovered []Volume, before []volumes.Loss) (unready []string, err error) {
	if len(recovered) == 0 {
		return nil, nil
	}
	fmt.Fprintln(r.Progress, "Waiting for the pods.")
	ctx, cancel := context.WithTimeout(ctx, podPatience)
	defer cancel()
	began := time.Now()
	_ = retry.Poll(ctx, time.Second, func(ctx context.Context) bool { // unready and err say how it ended
		found, awaitsController, lookErr := r.lookAtPods(ctx, recovered, before)
		if ctx.Err() == nil {
			unready, err = found, lookErr
		}
		return err == nil && len(unready) == 0 && (!awaitsController || time.Since(began) > controllerPatience)
	})
	if err != nil {
		return nil, fmt.Errorf("the volumes are back, but the state of their pods is unknown: %w", err)
	}
	return unready, nil
}

// lookAtPods returns the pods of the recovered volumes that are not ready, and whether a volume that had pods has none yet.
func (r Recovery) lookAtPods(ctx context.Context, recovered []Volume, before []volumes.Loss) (unready []string, awaitsController bool, err error) {
	for _, l := range before {
		claim := l.Volumes[0].ClaimName()
		if !slices.ContainsFunc(recovered, func(v Volume) bool { return v.Claim == claim }) {
			continue
		}
		pods := 0
		for _, v := range l.Volumes {
			now, err := r.Cluster.Losses(ctx, v.ClaimName(), "")
			if err != nil {
				return nil, false, err
			}
			unready, pods = append(unready, now[0].Unready...), pods+now[0].Pods
		}
		awaitsController = awaitsController || l.Pods > 0 && pods == 0
	}
	return slices.Compact(slices.Sorted(slices.Values(unready))), awaitsController, nil
}
