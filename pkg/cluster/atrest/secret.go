package atrest

import (
	"bytes"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// Secret is a Secret of Kubernetes.
type Secret struct {
	Name, Type string
	Data       map[string][]byte
}

// Numbers of protobuf fields, from generated.proto of k8s.io/apimachinery/pkg/runtime and k8s.io/api/core/v1.
const (
	unknownRaw           = 2
	secretData           = 2
	secretType           = 3
	entryKey, entryValue = 1, 2
)

// Secret decrypts the store's key and value, if they are a Secret in namespace. Otherwise it returns nil. Its error wraps ErrNoKey if k
// cannot decrypt the Secret.
func (k Keys) Secret(namespace, key string, value []byte) (*Secret, error) {
	name, ok := strings.CutPrefix(key, secretsPrefix+namespace+"/")
	if !ok {
		return nil, nil
	}
	if rest, encrypted := bytes.CutPrefix(value, []byte(encryptedPrefix)); encrypted {
		if value, _ = k.decrypt(rest); value == nil {
			return nil, fmt.Errorf("cannot decrypt the Secret %s/%s: %w", namespace, name, ErrNoKey)
		}
	}
	object := field(bytes.TrimPrefix(value, []byte(objectPrefix)), unknownRaw)
	s := &Secret{Name: name, Type: string(field(object, secretType)), Data: map[string][]byte{}}
	for _, entry := range fields(object, secretData) {
		s.Data[string(field(entry, entryKey))] = field(entry, entryValue)
	}
	return s, nil
}

// fields returns the values of a repeated field of bytes in a protobuf message. It stops where the message is damaged.
func fields(message []byte, want protowire.Number) (all [][]byte) {
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			break
		}
		if number == want && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message[protowire.SizeTag(number):])
			all = append(all, value)
		}
		message = message[size:]
	}
	return all
}

func field(message []byte, want protowire.Number) []byte {
	if all := fields(message, want); len(all) > 0 {
		return all[0]
	}
	return nil
}
