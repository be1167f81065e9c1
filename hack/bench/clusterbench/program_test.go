package clusterbench

import "testing"

func TestCost(t *testing.T) {
	p := &program{
		main: "main", compressed: 50,
		imports: map[string][]string{"main": {"b/dns", "b/helm"}, "b/dns": {"coredns", "shared"}, "b/helm": {"shared"}},
		code:    map[string]int64{"main": 40, "b/dns": 2, "b/helm": 8, "coredns": 20, "shared": 30},
	}
	for prefix, want := range map[string]int64{"b/dns": 11, "b/helm": 4, "b/": 30, "other": 0} {
		if got := p.cost(prefix); got != want {
			t.Errorf("%s costs %d; want %d", prefix, got, want)
		}
	}
}
