package access

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/cairn-os/cairn/pkg/cluster/revocation"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
)

var monday = time.Date(2027, 1, 4, 9, 0, 0, 0, time.UTC)

// issue records a certificate that is valid for a day, and returns its ID.
func issue(t *testing.T, client kubernetes.Interface, serial int64, user string, now time.Time) string {
	t.Helper()
	c := &x509.Certificate{SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: user, OrganizationalUnit: []string{Unit}}, NotAfter: now.Add(24 * time.Hour)}
	k, err := Record(t.Context(), client, c, now)
	if err != nil {
		t.Fatal(err)
	}
	return k.ID
}

// ids returns the IDs of all recorded kubeconfigs, and those of the revoked ones.
func ids(t *testing.T, client kubernetes.Interface) (all, revoked []string) {
	t.Helper()
	records, err := List(t.Context(), client)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range records {
		all = append(all, k.ID)
		if !k.Revoked.IsZero() {
			revoked = append(revoked, k.ID)
		}
	}
	return all, revoked
}

func TestRevoke(t *testing.T) {
	for _, c := range []struct {
		request controlapi.RevokeRequest
		want    []string
	}{
		{controlapi.RevokeRequest{ID: "0000000002"}, []string{"0000000002"}},
		{controlapi.RevokeRequest{User: "ana"}, []string{"0000000001", "0000000003"}},
		{controlapi.RevokeRequest{ID: "2"}, nil},
		{controlapi.RevokeRequest{User: "an"}, nil},
		{controlapi.RevokeRequest{}, nil},
	} {
		client := fake.NewClientset()
		for i, user := range []string{"ana", "ben", "ana", ""} {
			issue(t, client, int64(i+1), user, monday)
		}
		if _, err := Revoke(t.Context(), client, c.request, monday); errors.Is(err, ErrUnknown) != (c.want == nil) {
			t.Errorf("Revoke(%+v): %v", c.request, err)
		}
		if _, got := ids(t, client); !slices.Equal(got, c.want) {
			t.Errorf("Revoke(%+v) revokes %v; want %v", c.request, got, c.want)
		}
	}
}

func TestRecordsOutliveTheirCertificates(t *testing.T) {
	client := fake.NewClientset()
	old := issue(t, client, 1, "ana", monday)
	issue(t, client, 2, "ben", monday.Add(revocation.KeepExpired))
	if all, _ := ids(t, client); !slices.Contains(all, old) {
		t.Errorf("the record was deleted too early: %v", all)
	}
	issue(t, client, 3, "ben", monday.Add(revocation.KeepExpired+48*time.Hour))
	if all, _ := ids(t, client); !slices.Equal(all, []string{"0000000002", "0000000003"}) {
		t.Errorf("the records are %v; want the last two", all)
	}
}

func emptyList(t *testing.T) *revocation.List {
	list, err := revocation.Open(filepath.Join(t.TempDir(), revocation.FileName))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func certificate(serial int64, units ...string) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: big.NewInt(serial), Subject: pkix.Name{CommonName: "ci", OrganizationalUnit: units}, NotAfter: time.Now().Add(time.Hour),
	}
}

// TestCheck has one revocation before the server starts, one later, one that only its list has, and a damaged record.
func TestCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: recordPrefix + "0000000004", CreationTimestamp: metav1.NewTime(monday)},
			Type:       RecordType,
		})
		revoke := func(id string) {
			if _, err := Revoke(t.Context(), client, controlapi.RevokeRequest{ID: id}, monday); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		before, later, _ := issue(t, client, 1, "ana", monday), issue(t, client, 2, "ben", monday), issue(t, client, 3, "eva", monday)
		revoke(before)
		known := emptyList(t)
		known.Add(revocation.Revocation{Kind: revocation.Kubeconfig, ID: issue(t, client, 5, "carl", monday)})
		var told []string
		k, err := NewChecker(client, known, func(r revocation.Revocation) { told = append(told, r.ID) })
		if err != nil || k.Ready() {
			t.Fatalf("NewChecker: %v, or it is ready before the records are loaded", err)
		}
		if err := k.Check(t.Context(), certificate(3, Unit), func() bool { return true }); err != nil {
			t.Errorf("a record that the Checker has not seen yet: %v", err)
		}
		go k.Run(t.Context())
		synctest.Wait()
		revoke(later)
		if slices.Sort(told); !slices.Equal(told, []string{before, later, "0000000004"}) {
			t.Errorf("the callback got %v", told)
		}
		check := func(name string, c *x509.Certificate, trusted bool, want string) {
			err := k.Check(t.Context(), c, func() bool { return trusted })
			if refused := errors.As(err, new(Refusal)); refused != (want != "") || (err != nil) != refused || refused && !strings.Contains(err.Error(), want) {
				t.Errorf("%s: Check = %v; want %q", name, err, want)
			}
		}
		for _, serial := range []int64{1, 2, 4, 5} {
			check("revoked", certificate(serial, Unit), true, "was revoked")
		}
		check("valid", certificate(3, Unit), true, "")
		check("made after the backup", certificate(6, Unit), true, "no record")
		check("of another CA", certificate(7), false, "")
		check("of the CSR API", certificate(8), true, "")
		if all, _ := ids(t, client); len(all) != 6 {
			t.Errorf("the records are %v; want one more, that of the CSR API", all)
		}
		revoke("0000000008")
		check("of the CSR API, revoked", certificate(8), true, "was revoked")

		client.PrependReactor("get", "secrets", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("no leader") })
		if err := k.Check(t.Context(), certificate(6, Unit), func() bool { return true }); err == nil || errors.As(err, new(Refusal)) {
			t.Errorf("while the store does not answer: Check = %v; want an error that passes", err)
		}
	})
}

func TestAdoptedRecordsEndWithTheirCertificates(t *testing.T) {
	client, now := fake.NewClientset(), time.Now()
	for _, c := range []*x509.Certificate{certificate(1), certificate(2)} {
		if _, err := Record(t.Context(), client, c, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Revoke(t.Context(), client, controlapi.RevokeRequest{ID: "0000000002"}, now); err != nil {
		t.Fatal(err)
	}
	issue(t, client, 3, "ana", now.Add(2*time.Hour))
	if all, _ := ids(t, client); !slices.Equal(all, []string{"0000000002", "0000000003"}) {
		t.Errorf("the records are %v; want the revoked one and the new one", all)
	}
}

// TestReapply revokes carl and dora, and goes back to a store in which carl is valid and dora unknown.
func TestReapply(t *testing.T) {
	live, restored := fake.NewClientset(), fake.NewClientset()
	for _, client := range []kubernetes.Interface{live, restored} {
		issue(t, client, 1, "ana", monday)
		issue(t, client, 2, "carl", monday)
	}
	issue(t, live, 3, "dora", monday)
	for _, user := range []string{"carl", "dora"} {
		if _, err := Revoke(t.Context(), live, controlapi.RevokeRequest{User: user}, monday); err != nil {
			t.Fatal(err)
		}
	}
	records, _ := list(t.Context(), live)
	known := []revocation.Revocation{records[1].revocation(), records[2].revocation(), {Kind: revocation.Token, ID: records[0].ID, Time: monday}}
	for range 2 {
		if err := Reapply(t.Context(), restored, known); err != nil {
			t.Fatal(err)
		}
	}
	want, _ := List(t.Context(), live)
	got, _ := List(t.Context(), restored)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the records (-live +restored):\n%s", diff)
	}
}
