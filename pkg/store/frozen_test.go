package store

import (
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenValue(t *testing.T) {
	const want = `{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","metadata":{"name":"tills.example.com",` +
		`"creationTimestamp":"2027-01-07T21:44:14Z","managedFields":[{"manager":"kubectl","operation":"Update","fieldsType":"FieldsV1"}]}}`
	c, err := newCodec()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := c.decode(frozen.Read(t, "store/4.0/value")); err != nil || string(got) != want {
		t.Errorf("decode = %s, %v; want %s", got, err, want)
	}
}
