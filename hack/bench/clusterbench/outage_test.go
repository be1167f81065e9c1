package clusterbench

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestSteadily(t *testing.T) {
	for _, tt := range []struct {
		name    string
		works   func(second int) bool
		want    time.Duration
		wantErr error
	}{
		{"no gap", func(int) bool { return true }, 0, nil},
		{"one gap", func(s int) bool { return s >= 7 }, 7 * time.Second, nil},
		{"a relapse", func(s int) bool { return s >= 7 && s != 12 }, 13 * time.Second, nil},
		{"just in time", func(s int) bool { return s >= 59 }, 59 * time.Second, nil},
		{"every other second", func(s int) bool { return s%2 == 0 }, 0, errNever},
	} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			got, err := steadily(t.Context(), 10*time.Second, time.Minute, func() bool { return tt.works(int(time.Since(begin).Seconds())) })
			if got != tt.want || !errors.Is(err, tt.wantErr) {
				t.Errorf("%s: steadily = %v, %v; want %v, %v", tt.name, got, err, tt.want, tt.wantErr)
			}
		})
	}
}

func TestLastSale(t *testing.T) {
	const log = "2027-01-08T19:00:01.5Z stdout F sold\n2027-01-08T19:00:02.5Z stdout F sold\n2027-01-08T19:00:03Z stderr F wget: timed out\n2027-01"
	if got, want := lastSale(log), time.Date(2027, 1, 8, 19, 0, 2, 5e8, time.UTC); !got.Equal(want) {
		t.Errorf("lastSale = %v; want %v", got, want)
	}
}
