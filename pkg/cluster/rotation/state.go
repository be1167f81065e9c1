package rotation

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/cluster/serverkey"
	"github.com/cairn-os/cairn/pkg/cluster/token"
	"github.com/cairn-os/cairn/pkg/cluster/versioned"
)

const (
	// secretType is the type of the Secret join.RotationName.
	secretType corev1.SecretType = "cairn-os.io/rotation"

	stateKey = "state.json"
	// format is the newest that this release takes part in; see package versioned. A server drops the fields that it does not know
	// when it writes the next stage, so a field that must survive needs a higher format.
	format = 1
	// maxState is the size limit in bytes. The successors take some 15 kB.
	maxState = 128 << 10
)

// Stage is a stage of the replacement. See the package's doc.
type Stage string

// The stages in their order.
const (
	trust  Stage = "trust"
	sign   Stage = "sign"
	retire Stage = "retire"
)

func stages() []Stage { return []Stage{trust, sign, retire} }

// Rank returns 1 for trust, 2 for sign, 3 for retire and 0 for other text.
func (s Stage) Rank() int { return slices.Index(stages(), s) + 1 }

// next returns the stage after s, which must not be the last.
func (s Stage) next() Stage { return stages()[s.Rank()] }

// State is the content of the Secret. The keys of its Successors are encrypted, because whoever is to be locked out may still
// read Secrets.
type State struct {
	ID    string    `json:"id"` // SHA-256 of the new server-ca's certificate, in hex, as new tokens name it
	Stage Stage     `json:"stage"`
	Since time.Time `json:"since"` // of the stage
	Begun time.Time `json:"begun"`
	By    string    `json:"by"` // name of the server that began it
	// Agreed is since when all machines have reached the stage; zero while some have not.
	Agreed     time.Time       `json:"agreed,omitzero"`
	Successors []pki.Successor `json:"successors"`
}

// encrypt returns the successors with their keys encrypted for the servers.
func encrypt(encryptionFile string, all []pki.Successor) ([]pki.Successor, error) {
	key, err := serverkey.Load(encryptionFile)
	if err != nil {
		return nil, err
	}
	all = slices.Clone(all)
	for i, s := range all {
		all[i].Key = key.Encrypt(join.RotationName+"/"+s.Name, s.Key)
	}
	return all, nil
}

// decrypt returns the successors as pki takes them.
func (s *State) decrypt(encryptionFile string) ([]pki.Successor, error) {
	key, err := serverkey.Load(encryptionFile)
	if err != nil {
		return nil, err
	}
	all := slices.Clone(s.Successors)
	for i, next := range all {
		if all[i].Key, err = key.Decrypt(join.RotationName+"/"+next.Name, next.Key); err != nil {
			return nil, fmt.Errorf("the new key of %s in secret %s: %w", next.Name, join.RotationName, err)
		}
	}
	return all, nil
}

// parse reads the Secret and checks it, because anybody with access to Secrets may have changed it. It returns nil for nil.
// pkg/cluster/pki checks the certificates and keys before it writes anything.
func parse(s *corev1.Secret) (*State, error) {
	if s == nil {
		return nil, nil
	}
	state, err := read(s)
	if err != nil {
		return nil, fmt.Errorf("secret %s/%s: %w", s.Namespace, s.Name, err)
	}
	return state, nil
}

func read(s *corev1.Secret) (*State, error) {
	if s.Type != secretType {
		return nil, fmt.Errorf("it has type %s, not %s: delete it", s.Type, secretType)
	}
	data := s.Data[stateKey]
	if len(data) > maxState {
		return nil, fmt.Errorf("%s has %d bytes, and %d at most", stateKey, len(data), maxState)
	}
	var state State
	if err := versioned.Unmarshal(data, format, &state); err != nil {
		return nil, fmt.Errorf("%s: %w", stateKey, err)
	}
	if err := state.validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", stateKey, err)
	}
	return &state, nil
}

func (s *State) validate() error {
	switch {
	case s.Stage.Rank() == 0:
		return fmt.Errorf("there is no stage %q", s.Stage)
	case s.Since.IsZero() || s.Begun.IsZero():
		return errors.New("its times are missing")
	}
	var names []string
	for _, a := range s.Successors {
		names = append(names, a.Name)
	}
	want := pki.CAs()
	slices.Sort(names)
	slices.Sort(want)
	if !slices.Equal(names, want) {
		return fmt.Errorf("it has successors of %q, and must have one of each of %q", names, want)
	}
	id, err := identify(s.Successors)
	if err == nil && id != s.ID {
		err = fmt.Errorf("its id is %.80q, and the certificate of its %s has %s", s.ID, pki.ServerCA, id)
	}
	return err
}

// identify returns the hash of the new server-ca.
func identify(all []pki.Successor) (string, error) {
	i := slices.IndexFunc(all, func(s pki.Successor) bool { return s.Name == pki.ServerCA })
	if i < 0 {
		return "", fmt.Errorf("it has no successor of %s", pki.ServerCA)
	}
	block, _ := pem.Decode(all[i].Certificate)
	if block == nil {
		return "", fmt.Errorf("the successor of %s has no certificate", pki.ServerCA)
	}
	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", fmt.Errorf("the successor of %s: %w", pki.ServerCA, err)
	}
	return token.Pin(c.Raw), nil
}

// fill writes the state into s, or into a new Secret for nil.
func (s *State) fill(secret *corev1.Secret) (*corev1.Secret, error) {
	data, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("encode the rotation: %w", err)
	}
	if secret == nil {
		secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: join.Namespace, Name: join.RotationName}, Type: secretType}
	}
	secret.Data = map[string][]byte{stateKey: data}
	return secret, nil
}

// mark returns what a server records once it has reached the stage.
func (s *State) mark() string { return s.ID + "/" + string(s.Stage) }
