package install

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

func TestChoose(t *testing.T) {
	nvme := Disk{Name: "nvme0n1", Size: diskSize, Holds: Cairn}
	for _, tt := range []struct {
		disks      []Disk
		name, want string
	}{
		{nil, "", "this machine has no other disk"},
		{nil, "sda", "this machine has no other disk"},
		{[]Disk{sda}, "", "sda"},
		{[]Disk{sda}, "sdb", `"sdb" is not a disk to install on`},
		{[]Disk{sda, nvme}, "", "name the disk to install on"},
		{[]Disk{sda, nvme}, "nvme0n1", "nvme0n1"},
		{[]Disk{sda, nvme}, "/dev/sda", "sda"},
		{[]Disk{sda, nvme}, "/dev/sda1", `"/dev/sda1" is not a disk to install on`},
		{[]Disk{sda, nvme}, "/dev/sdz", `"/dev/sdz" is not a disk to install on`}, // the system's own
	} {
		d, err := newSystem(t).Choose(tt.disks, tt.name)
		got := d.Name
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) || errors.Is(err, ErrWhichDisk) != strings.HasPrefix(tt.want, "name the") {
			t.Errorf("Choose(%v, %q) = %q; want %q", tt.disks, tt.name, got, tt.want)
		}
	}
}

func TestOnlyErasingIsDescribedSo(t *testing.T) {
	d := Disk{Name: "sda", Holds: Other, Partitions: []string{"sda1 ntfs"}}
	for _, action := range []Action{Erase, Keep, TakeOver} {
		if text := action.Describe(d, Options{}); strings.Contains(text, "ERASED:\n  sda1 ntfs") != (action == Erase) {
			t.Errorf("%s: %q", action, text)
		}
	}
}

func TestReadConfig(t *testing.T) {
	plain := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request by http") }))
	defer plain.Close()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, plain.URL+"?token=planted", http.StatusFound)
			return
		}
		if r.URL.Path != "/till.yaml" {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, "hostname: far\n")
	}))
	defer server.Close()
	before := http.DefaultTransport
	http.DefaultTransport = server.Client().Transport
	defer func() { http.DefaultTransport = before }()
	file := t.TempDir() + "/till.yaml"
	must(t, os.WriteFile(file, []byte("hostname: near\n"), 0o600))
	for from, want := range map[string]string{
		file: "hostname: near", file + ".absent": "no such file", "github:octocat": "- github:octocat",
		server.URL + "/till.yaml": "hostname: far", server.URL + "/other?token=planted": "answers 404",
		plain.URL + "/till.yaml": "use https://", server.URL + "/moved": "use https://",
	} {
		data, err := ReadConfig(t.Context(), from)
		if got := fmt.Sprint(string(data), err); !strings.Contains(got, want) || strings.Contains(got, "planted") {
			t.Errorf("ReadConfig(%s) = %q; want %q, and no part of the URL's query", from, got, want)
		}
	}
}
