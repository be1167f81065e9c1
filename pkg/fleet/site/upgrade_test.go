package site

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/fleet"
)

// upgradeOf returns the hub's Upgrade of 1.4.2 in a phase, with a server and agents in theirs.
func upgradeOf(phase string, nodes ...string) string {
	var all []object
	for i, phase := range nodes {
		all = append(all, object{"name": fmt.Sprint("n", i), "role": []string{"server", "agent"}[min(i, 1)], "phase": phase, "message": "why"})
	}
	text, _ := json.Marshal(object{
		"metadata": object{"name": hubUpgrade, "generation": 1, "annotations": object{attemptAnnotation: "0"}},
		"spec":     object{"version": "1.4.2", "pause": phase == "Paused"},
		"status":   object{"observedGeneration": 1, "version": "1.4.2", "phase": phase, "nodes": all},
	})
	return string(text)
}

func TestUpgrader(t *testing.T) {
	const runs, holds = `PATCH {"pause":false,"version":"1.4.2"}`, `PATCH {"pause":true,"version":"1.4.2"}`
	goOn, hold := fleet.Task{Target: "1.4.2"}, fleet.Task{Target: "1.4.2", Hold: true}
	for name, tt := range map[string]struct {
		task   fleet.Task
		has    string
		allow  config.Allowance
		window config.Window
		phase  fleet.Phase
		writes string
		waits  bool
	}{
		"no order":               {},
		"an order":               {task: goOn, phase: fleet.PhasePreparing, writes: runs},
		"not its turn":           {task: hold, writes: holds},
		"it holds":               {task: hold, has: upgradeOf("Paused", "Waiting")},
		"its turn":               {task: goOn, has: upgradeOf("Paused", "Waiting"), phase: fleet.PhasePreparing, writes: runs},
		"taken back":             {task: hold, has: upgradeOf("Waiting", "Prepared", "Done"), writes: holds},
		"too late to take back":  {task: hold, has: upgradeOf("Restarting", "Trial"), phase: fleet.PhaseApplying},
		"between two windows":    {task: hold, has: upgradeOf("Waiting", "Done", "Prepared"), phase: fleet.PhasePreparing},
		"a till is off":          {task: goOn, has: upgradeOf("Waiting", "Done", "Off"), phase: fleet.PhaseDone},
		"a server is off":        {task: goOn, has: upgradeOf("Waiting", "Off", "Done"), phase: fleet.PhasePreparing},
		"no second slot":         {task: goOn, has: upgradeOf("Waiting", "Unable"), phase: fleet.PhaseRefused},
		"rolled back":            {task: goOn, has: upgradeOf("Failed", "Done", "Failed"), phase: fleet.PhaseFailed},
		"again":                  {task: fleet.Task{Target: "1.4.2", Attempt: 1}, has: upgradeOf("Failed", "Failed"), phase: fleet.PhasePreparing, writes: "DELETE" + runs},
		"an outdated status":     {task: goOn, has: strings.Replace(upgradeOf("Done", "Done"), `"generation":1`, `"generation":2`, 1), waits: true},
		"withdrawn":              {has: upgradeOf("Preparing", "Preparing"), writes: "DELETE"},
		"withdrawn halfway":      {has: upgradeOf("Waiting", "Done", "Prepared"), waits: true},
		"it allows only view":    {task: goOn, allow: config.AllowView, has: upgradeOf("Done", "Done"), phase: fleet.PhaseRefused, writes: "DELETE"},
		"an Upgrade of its own":  {task: goOn, has: `{"metadata": {"name": "flux"}}`, phase: fleet.PhaseRefused},
		"no version":             {task: fleet.Task{Target: "1.4.2\nsource: http://evil"}, phase: fleet.PhaseRefused},
		"an older release":       {task: fleet.Task{Target: "1.4.0"}, has: upgradeOf("Done", "Done"), phase: fleet.PhaseRefused},
		"a downgrade on purpose": {task: fleet.Task{Target: "1.4.0", Downgrade: true}, phase: fleet.PhasePreparing, writes: `PATCH {"pause":false,"version":"1.4.0"}`},
		"a new window": {task: goOn, has: upgradeOf("Waiting", "Prepared"), window: config.Window{Start: "02:00", DurationText: "3h"}, phase: fleet.PhasePreparing,
			writes: `PATCH {"pause":false,"version":"1.4.2","window":{"start":"02:00","duration":"3h"}}`},
	} {
		writes := ""
		api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var sent struct{ Spec json.RawMessage }
			if _ = json.NewDecoder(r.Body).Decode(&sent); r.Method != http.MethodGet {
				writes += strings.TrimSpace(r.Method + " " + string(sent.Spec))
			}
			fmt.Fprintf(w, `{"items": [%s]}`, tt.has)
		}))
		server, _ := url.Parse(api.URL)
		got, err := Upgrader{
			Admin: func() (kubeclient.Client, error) { return kubeclient.Client{HTTP: api.Client(), Server: server}, nil },
			Allow: cmp.Or(tt.allow, config.AllowOperate), Window: tt.window, Node: "n0", Running: "1.4.1",
		}.Follow(t.Context(), fleet.Standing{Order: fleet.Order{Upgrade: tt.task}})
		api.Close()
		if got.Phase != tt.phase || writes != tt.writes || (err != nil) != tt.waits || got.Answers(tt.task) != (tt.phase != "") {
			t.Errorf("%s: Follow = %+v, %v, and writes %q; want the phase %q and %q", name, got, err, writes, tt.phase, tt.writes)
		}
	}
}

// TestAnswerIsSentAtOnce: the next report would come an hour later.
func TestAnswerIsSentAtOnce(t *testing.T) {
	h := startHub(t)
	var calls atomic.Int32
	s := startSite(t, Options{
		URL: h.URL, Interval: time.Hour, Report: func(context.Context) fleet.Report { return fleet.Report{} },
		Upgrade: func(_ context.Context, s fleet.Standing) (fleet.Progress, error) {
			calls.Add(1)
			return s.Order.Upgrade.Answer(fleet.PhaseApplying, strings.Repeat("<", 1<<16)), nil
		},
	})
	reports := json.NewDecoder(h.ask(t, http.MethodGet, fleet.ReportsPath, "").Body)
	var r fleet.Report
	if err := reports.Decode(&r); err != nil || calls.Load() > 0 {
		t.Fatalf("the first report: %v, after %d steps without an order", err, calls.Load())
	}
	h.ask(t, http.MethodPut, fleet.StandingPath, `{"protocol": 1, "name": "a", "order": {"upgrade": {"target": "`+strings.Repeat("<", 1<<10)+`"}}}`)
	shows(t, s, status.HubConnected)
	err := reports.Decode(&r)
	if text, _ := json.Marshal(r.Answers); err != nil || r.Answers.Upgrade.Phase != fleet.PhaseApplying || len(text) > maxAnswers {
		t.Errorf("the second report has %d bytes of answers: %.80s, %v", len(text), text, err)
	}
}
