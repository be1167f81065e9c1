package config

import (
	"reflect"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// decode returns the value of a tree that the reader has checked. Unlike yaml.Node.Decode, which compares each key of a mapping with
// all others, its time is linear to the size.
func decode[T any](n *yaml.Node) (value T) {
	fill(reflect.ValueOf(&value).Elem(), n)
	return value
}

func fill(v reflect.Value, n *yaml.Node) {
	switch t := v.Type(); t.Kind() {
	case reflect.Struct:
		for i, f := range fields(t) {
			if child := get(n, f.name); child != nil {
				fill(v.Field(i), child)
			}
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		for pair := range slices.Chunk(n.Content, 2) {
			value := reflect.New(t.Elem()).Elem()
			fill(value, pair[1])
			v.SetMapIndex(reflect.ValueOf(pair[0].Value), value)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(t, len(n.Content), len(n.Content)))
		for i, child := range n.Content {
			fill(v.Index(i), child)
		}
	case reflect.Bool:
		v.SetBool(n.Value == "true")
	case reflect.Int:
		number, _ := strconv.ParseInt(n.Value, 10, 64) // the reader has checked it
		v.SetInt(number)
	default:
		v.SetString(n.Value)
	}
}

// positions returns where each key is in the mapping n, which may be nil. It takes the place of index in a loop.
func positions(n *yaml.Node) map[string]int {
	all := map[string]int{}
	for i := 0; n != nil && i+1 < len(n.Content); i += 2 {
		all[n.Content[i].Value] = i
	}
	return all
}
