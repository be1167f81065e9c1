// Package crictl is the place where the build puts the source of upstream's crictl; see pkg/build/binaries/crictl.go.
package crictl

// Main runs crictl with os.Args, and ends the process if it fails. It is nil after a plain "go build".
var Main func()
