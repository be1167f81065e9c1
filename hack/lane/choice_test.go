package lane

import (
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

func TestChoice(t *testing.T) {
	all := []Test{
		{"./a", "TestPlain", GateSet, Unit, 0}, {"./a", "TestRestore", GateSet, Native, 0},
		{"./a", "TestRestoreThree", LongSet, Native, 6}, {"./a", "TestDisks", LongSet, VM, 10}, {"./a", "TestTang", LongSet, VM, 4},
		{"./a", "TestMixed", ReleaseSet, Mixed, 30},
	}
	for _, tt := range []struct {
		choice Choice
		want   string // a pattern for go test, or a part of the error
		lints  bool
	}{
		{Choice{}, "^(TestPlain|TestRestore)$", true},
		{Choice{Lane: Unit}, "^(TestPlain)$", true},
		{Choice{Lane: Native}, "^(TestRestore)$", false},
		{Choice{Run: "Restore/blank"}, "^(TestRestore|TestRestoreThree)$/blank", false},
		{Choice{Set: GateSet, Run: "Restore"}, "^(TestRestore)$", false},
		{Choice{Set: LongSet, Shard: Shard{1, 2}}, "^(TestDisks)$", false},
		{Choice{Set: LongSet, Shard: Shard{2, 2}}, "^(TestRestoreThree|TestTang)$", false},
		{Choice{Set: LongSet, Shard: Shard{2, 2}, Lane: VM}, "^(TestTang)$", false},
		{Choice{Set: LongSet, Shard: Shard{4, 4}}, "no test matches long --shard 4/4;", false},
		{Choice{Run: "Typo"}, "no test matches", false},
		{Choice{Set: "unit"}, `"unit" is no set`, false},
		{Choice{Run: "("}, "--run", false},
		{Choice{Lane: "qemu"}, "--lane qemu", false},
		{Choice{Shard: Shard{1, 2}}, "--shard", true},
	} {
		tests, err := tt.choice.Of(all)
		got := tt.choice.pattern(tests)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) || tt.choice.lints() != tt.lints {
			t.Errorf("%+v gives %q, linter %v; want %q, %v", tt.choice, got, tt.choice.lints(), tt.want, tt.lints)
		}
	}
}

func TestShardFlag(t *testing.T) {
	for text, ok := range map[string]bool{"1/1": true, "3/20": true, "0/2": false, "3/2": false, "3": false, "1/2/3": false, "": false} {
		var s Shard
		if err := s.Set(text); (err == nil) != ok || ok && s.String() != text {
			t.Errorf("Set(%q) = %v, and the shard is %v; want it accepted: %v", text, err, s, ok)
		}
	}
}

// TestWorkflowsRunEachTestOnce also keeps the shards short. If it fails after you added a test, give the workflow one more shard.
func TestWorkflowsRunEachTestOnce(t *testing.T) {
	all, err := Find(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range []struct {
		file  string
		set   Set
		limit Minutes
	}{{"daily.yml", LongSet, 30}, {"weekly.yml", ReleaseSet, 120}} {
		text, err := os.ReadFile("../../.github/workflows/" + w.file)
		if err != nil {
			t.Fatal(err)
		}
		matrix := regexp.MustCompile(`(?s)shard: \[(.*?)\].*test ` + string(w.set) + ` --shard \$\{\{ matrix.shard \}\}/\$\{\{ strategy.job-total \}\}`).FindSubmatch(text)
		if matrix == nil {
			t.Fatalf("%s runs no shards of %s", w.file, w.set)
		}
		numbers, got, want := strings.Split(string(matrix[1]), ", "), map[Test]int{}, map[Test]int{}
		for _, number := range numbers {
			index, _ := strconv.Atoi(number) // 0 chooses no test
			tests, err := Choice{Set: w.set, Shard: Shard{index, len(numbers)}}.Of(all)
			if err != nil || Sum(tests) > w.limit {
				t.Errorf("%s: shard %s takes %d minutes, %v; want at most %d", w.file, number, Sum(tests), err, w.limit)
			}
			for _, test := range tests {
				got[test]++
			}
		}
		for _, test := range all {
			if test.Set == w.set {
				want[test] = 1
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s does not run each test of %s once", w.file, w.set)
		}
	}
}
