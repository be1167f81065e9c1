package imagecache

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/core/v1"

	"github.com/cairn-os/cairn/pkg/kube/airgap"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// interval is how often a server compares its cache with the pods.
	interval = 20 * time.Second
	// firstPause and lastPause bound the backoff of an image that was not downloaded.
	firstPause, lastPause = time.Minute, time.Hour
	// downloadLimit is how long one image may hold up the others. Its next turn goes on where this one ended.
	downloadLimit = 15 * time.Minute
	// keepUnused is how long an image stays after its last pod.
	keepUnused = 24 * time.Hour
)

// Cache keeps the images of pods that may move, on one server. Set the exported fields, and call Watch first.
type Cache struct {
	Node       string // the server's own
	Store      Store
	Disk       func() (airgap.Disk, error) // returns the file system of Store as it is now
	Registries func() Registries           // its settings change without a restart
	Servers    func() (Servers, error)
	Log        *slog.Logger
	Problems   *problem.Board // may be nil

	pods  listers.PodLister
	nodes listers.NodeLister
	used  map[string]time.Time // by image in the cache: when a pod last had it. Only Run uses it.

	mu    sync.Mutex // guards tries
	tries map[string]try
}

// try is the last attempt to bring an image up to date.
type try struct {
	marks sets.Set[string] // of its use
	err   error
	at    time.Time
	pause time.Duration // until the next one, after an error
}

// Watch asks for the informers that the cache needs. The caller starts them.
func (c *Cache) Watch(shared informers.SharedInformerFactory) {
	c.pods, c.nodes = shared.Core().V1().Pods().Lister(), shared.Core().V1().Nodes().Lister()
	c.used, c.tries = map[string]time.Time{}, map[string]try{}
}

// Run keeps the cache up to date until ctx ends. The client reads imagePullSecrets.
func (c *Cache) Run(ctx context.Context, client kubernetes.Interface) error {
	for retry.Pause(ctx, interval) == nil {
		c.sync(ctx, client, time.Now())
	}
	return nil
}

// wanted returns the images to keep, and the platforms to keep them for.
func (c *Cache) wanted() (map[string]*use, []string) {
	nodes, _ := c.nodes.List(labels.Everything()) // a lister does not fail
	if len(nodes) < 2 {
		return nil, nil // no pod can move
	}
	pods, _ := c.pods.List(labels.Everything())
	platforms := platformsOf(nodes)
	return usesOf(pods, platforms), platforms
}

func (c *Cache) lastTry(name string) try {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tries[name]
}

// noteTry records an attempt. An error doubles the pause.
func (c *Cache) noteTry(name string, t try) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.err != nil {
		t.pause = min(max(2*c.tries[name].pause, firstPause), lastPause)
	}
	c.tries[name] = t
}

// untried reports whether pods have pulled the image since the last attempt.
func (c *Cache) untried(u *use) bool { return !c.lastTry(u.name.String()).marks.IsSuperset(u.marks) }

func (c *Cache) sync(ctx context.Context, client kubernetes.Interface, now time.Time) {
	uses, platforms := c.wanted()
	c.mu.Lock()
	maps.DeleteFunc(c.tries, func(name string, _ try) bool { return uses[name] == nil })
	c.mu.Unlock()
	if err := c.prune(ctx, uses, now); err != nil {
		c.Log.Debug("image cache not pruned", "error", err)
		return // containerd is away
	}
	var problems problem.List
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		u, last := uses[name], c.lastTry(name)
		if c.untried(u) || last.err != nil && now.Sub(last.at) >= last.pause {
			turn, cancel := context.WithTimeout(ctx, downloadLimit)
			err := c.update(turn, client, u, platforms)
			unfinished := errors.Is(err, errPending) || turn.Err() != nil
			if cancel(); unfinished {
				continue
			}
			if err != nil && last.err == nil {
				c.Log.Info("image not brought up to date in the cache", "image", name, "error", err)
			}
			c.noteTry(name, try{marks: u.marks, err: err, at: now})
		}
		problems = append(problems, c.problemOf(ctx, u)...)
	}
	c.Problems.Set("image cache", problems...)
}

// problemOf says why the cache lacks an image, if it does.
func (c *Cache) problemOf(ctx context.Context, u *use) problem.List {
	err := c.lastTry(u.name.String()).err
	if err == nil {
		return nil
	}
	reason := "neither its registry nor another server has given it"
	if errors.Is(err, errNoRoom) { // a copy that it has is outdated
		reason = errNoRoom.Error()
	} else if _, has := c.Store.cached(ctx, u.name.String()); has {
		return nil
	}
	return problem.List{problem.ImageNotCached.New("image "+u.name.String(), "this server has no current copy for pods that move: %s", reason)}
}

// prune deletes the images that no pod has had for a day, or for any time if another image needs their room. While the disk is short of
// room it deletes the others too.
func (c *Cache) prune(ctx context.Context, uses map[string]*use, now time.Time) error {
	ctx = inCache(ctx)
	all, err := c.Store.Images.List(ctx)
	if err != nil {
		return err
	}
	crowded := slices.ContainsFunc(slices.Collect(maps.Keys(uses)), func(name string) bool { return errors.Is(c.lastTry(name).err, errNoRoom) })
	if c.short() {
		crowded, err = true, c.dropDownloads(ctx)
	}
	drop := func(name string) {
		err = errors.Join(err, c.Store.Images.Delete(ctx, name, images.SynchronousDelete()))
		delete(c.used, name)
	}
	for _, image := range all {
		switch used, known := c.used[image.Name]; {
		case uses[image.Name] != nil, !known && !crowded:
			c.used[image.Name] = now
		case crowded, now.Sub(used) > keepUnused:
			drop(image.Name)
		}
	}
	for _, image := range all {
		if u := uses[image.Name]; u != nil && c.short() {
			drop(image.Name)
			c.noteTry(image.Name, try{marks: u.marks, err: errNoRoom, at: now})
		}
	}
	return err
}

// dropDownloads deletes what unfinished downloads have left.
func (c *Cache) dropDownloads(ctx context.Context) error {
	all, err := c.Store.Leases.List(ctx)
	for _, l := range all {
		err = errors.Join(err, c.Store.Leases.Delete(ctx, l, leases.SynchronousDelete))
	}
	return err
}

// room returns how many bytes the cache may still take. It leaves 30 % of the disk free, or 12 GiB. The kubelet removes images when less
// than 20 % is free.
func (c *Cache) room() int64 {
	d, _ := c.Disk() // one that cannot be measured has none
	return d.Free.Bytes - min(d.Size.Bytes*3/10, 12<<30)
}

// short reports whether the cache must give room back: less than 25 % of the disk is free, and less than 10 GiB.
func (c *Cache) short() bool {
	d, err := c.Disk()
	return err == nil && d.Free.Bytes < min(d.Size.Bytes/4, 10<<30)
}
