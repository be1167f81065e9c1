package table

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCellsStayCells(t *testing.T) {
	for _, tt := range []struct {
		value any
		want  string
	}{
		{"Bäckerei 東京 \"7\" a\\b", `Bäckerei 東京 "7" a\b`},
		{"\x1b[2Jtill", `\x1b[2Jtill`},
		{"a\nforged\trow\r", `a\nforged\trow\r`},
		{"\x7f\u009b\u202e\u2028\v\f", `\x7f\u009b\u202e\u2028\v\f`},
		{"a\xffb", `a\xffb`}, // which would switch the alignment off
		{errors.New("a\nb"), `a\nb`},
		{[]string{"a\tb"}, `[a\tb]`},
	} {
		var b strings.Builder
		table := New(&b)
		Printf(table, "%03d\t%v\n", 7, tt.value)
		if err := table.Flush(); err != nil || b.String() != "007  "+tt.want+"\n" {
			t.Errorf("the row of %q = %q, %v; want the cell %s", tt.value, b.String(), err, tt.want)
		}
		if text := fmt.Sprint(tt.value); Plain(text) != (text == tt.want) {
			t.Errorf("Plain(%q) = %t", text, Plain(text))
		}
	}
}

func TestWriteKeepsOnlyTabsAndLineBreaks(t *testing.T) {
	var b strings.Builder
	table := New(&b)
	fmt.Fprint(table, "NAME\tNOTE\na\t\x1b]0;title\a\n")
	if want := "NAME  NOTE\na     \\x1b]0;title\\a\n"; table.Flush() != nil || b.String() != want {
		t.Errorf("the table is %q; want %q", b.String(), want)
	}
}
