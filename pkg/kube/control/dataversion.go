package control

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// dataVersionKey has the version of Kubernetes that the data of the cluster need: the newest one that was ever confirmed on a server. It is
// among the data, so that every server can read it, and so that a restored snapshot has its own.
//
// Kubernetes can skip no minor version. Version N reads what N-1 wrote. And N writes only what N-1 can read, as Cairn never raises its
// minimum compatibility version (KEP-4330). So if the data need N, the versions N-1 to N+1 may run.
//
// While a release is on trial, its apiserver emulates the minor version of the data: it has the API and the features of that one. So
// after a rollback, the old version knows everything that it finds. Once the release is confirmed, the control plane starts anew and
// emulates nothing.
const dataVersionKey = "/registry/cairn/kubernetes" // below /registry/, where users of an etcd may write; no resource is called so

// trialInterval is how often the server asks whether a trial is over.
const trialInterval = 5 * time.Second

// Trial tells about the trial of the running release.
type Trial struct {
	// On reports whether the trial is under way.
	On func(context.Context) (bool, error)
	// Restart asks for a new start of this process.
	Restart func(context.Context) error
}

func (t Trial) on(ctx context.Context) (bool, error) {
	if t.On == nil {
		return false, nil
	}
	on, err := t.On(ctx)
	if err != nil {
		return false, fmt.Errorf("is this release on trial: %w", err)
	}
	return on, nil
}

// fails reports whether the release is known to be on trial. A fault then ends the process, so that the machine rolls back. At other
// times the control plane runs on, reports the fault, and tries again.
func (t Trial) fails(ctx context.Context) bool {
	on, _ := t.on(ctx)
	return on
}

// errData is returned if the running Kubernetes must not use the data.
var errData = errors.New("the cluster's data are of another Kubernetes")

// checkData compares the running Kubernetes with the one that wrote the data.
func checkData(running, data string) error {
	if data == "" || !release.KubernetesSkips(data, running) || !release.KubernetesSkips(running, data) {
		return nil
	}
	what := "a minor version must not be skipped: upgrade to the releases in between first, one after the other"
	if olderMinor(running, data) {
		what = "it cannot read them: run a newer release (cairnctl upgrade), or restore a snapshot that is old enough (cairnctl store restore)"
	}
	return fmt.Errorf("%w: Kubernetes %s wrote them, and this is %s; %s. Nothing was changed", errData, data, running, what)
}

// olderMinor reports whether the minor version of a is older than that of b.
func olderMinor(a, b string) bool { return release.Compare(minor(a)+".0", minor(b)+".0") < 0 }

// minor returns the major and minor version: 1.36 for v1.36.4.
func minor(version string) string {
	parts := strings.SplitN(strings.TrimPrefix(version, "v"), ".", 3)
	return strings.Join(parts[:min(2, len(parts))], ".")
}

// dataVersion compares the running Kubernetes with the one that wrote the cluster's data, and keeps its version among them.
type dataVersion struct {
	store   Etcd
	running string // v1.36.4
	trial   Trial
	say     func(string)
	log     *slog.Logger
}

// admit waits for the data and looks whether the running Kubernetes may work on them. It returns the version that the API
// server is to emulate, "" for its own.
func (d *dataVersion) admit(ctx context.Context) (emulated string, err error) {
	if release.KubernetesSkips(d.running, d.running) {
		return "", nil // a test's, which has no version
	}
	data, err := d.await(ctx)
	if err != nil {
		return "", err
	}
	if err := checkData(d.running, data); err != nil {
		d.log.Error("the control plane does not start", "error", err)
		d.say(err.Error())
		<-ctx.Done() // a new start would change nothing
		return "", err
	}
	trial, err := d.trial.on(ctx)
	dataIsOlder := data != "" && olderMinor(data, d.running)
	if err != nil || !trial || !dataIsOlder {
		return "", err
	}
	return minor(data), nil
}

// await reads the version of the data. It is "" in a new cluster.
func (d *dataVersion) await(ctx context.Context) (version string, err error) {
	said := ""
	err = retry.Until(ctx, time.Second, time.Second, func() (err error) {
		version, _, err = d.read(ctx)
		return err
	}, func(err error, _ time.Duration) {
		if err.Error() != said {
			said = err.Error()
			d.log.Warn("waiting for the store", "error", err)
			d.say("waiting for the store: " + said)
		}
	})
	if err == nil && said != "" {
		d.say("") // the message of a process that is ready counts as a warning
	}
	return version, err
}

// read returns the version of the data, and the revision at which it was written.
func (d *dataVersion) read(ctx context.Context) (version string, revision int64, err error) {
	err = d.store.do(ctx, func(ctx context.Context, c *clientv3.Client) error {
		got, err := c.Get(ctx, dataVersionKey)
		if err == nil && len(got.Kvs) > 0 {
			version, revision = string(got.Kvs[0].Value), got.Kvs[0].ModRevision
		}
		return err
	})
	return version, revision, err
}

// keep writes among the data that the running Kubernetes works on them, unless a newer minor version did. It starts again if
// another server writes at the same moment.
func (d *dataVersion) keep(ctx context.Context) error {
	for {
		data, revision, err := d.read(ctx)
		dataIsNewer := data != "" && olderMinor(d.running, data)
		if err != nil || data == d.running || dataIsNewer {
			return err
		}
		written := false
		err = d.store.do(ctx, func(ctx context.Context, c *clientv3.Client) error {
			t := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(dataVersionKey), "=", revision)).Then(clientv3.OpPut(dataVersionKey, d.running))
			if revision > 0 {
				t = t.Else(clientv3.OpGet(dataVersionKey)) // as the apiserver's own: the store knows no other updates
			}
			got, err := t.Commit()
			written = err == nil && got.Succeeded
			return err
		})
		if err != nil || written {
			return err
		}
	}
}

// followTrial keeps the version among the data once the release is confirmed. An API server that emulates another version is
// started anew then.
func (d *dataVersion) followTrial(ctx context.Context, emulates bool) error {
	onTrial := errors.New("the release is on trial")
	_ = retry.Until(ctx, trialInterval, trialInterval, func() error {
		trial, err := d.trial.on(ctx)
		if err != nil {
			return err
		}
		if trial {
			return onTrial
		}
		if err := d.keep(ctx); err != nil || !emulates {
			return err
		}
		d.log.Info("this release is confirmed: the control plane starts anew and emulates nothing")
		return d.trial.Restart(ctx)
	}, func(err error, _ time.Duration) {
		if !errors.Is(err, onTrial) {
			d.log.Warn("the Kubernetes version is not kept among the data yet", "error", err)
		}
	})
	<-ctx.Done()
	return nil
}
