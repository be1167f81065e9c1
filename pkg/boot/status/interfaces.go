package status

import (
	"slices"
	"strings"
)

// Interface is a network interface that the machine manages.
type Interface struct {
	Name    string `json:"name"`
	WiFi    bool   `json:"wifi,omitempty"`
	Carrier bool   `json:"carrier"`           // a cable connects it to a device that is on, or it has joined a Wi-Fi network
	Gateway string `json:"gateway,omitempty"` // of its default route; empty if it has none, or no carrier
	// GatewayAnswers says that the gateway answers ARP, or IPv6's neighbour discovery. It does not change the verdict: a shop may be offline.
	GatewayAnswers bool `json:"gateway_answers,omitempty"`
	// Missing says that the configuration asks for the interface, and no device matches it. It may be a modem that is unplugged.
	Missing bool `json:"missing,omitempty"`
}

// String describes the interface in a few words.
func (i Interface) String() string {
	switch {
	case i.Missing:
		return i.Name + " is not found"
	case !i.Carrier:
		return i.Name + " has no carrier"
	case i.Gateway == "":
		return i.Name + " is up"
	case i.GatewayAnswers:
		return i.Name + " is up, gateway " + i.Gateway + " answers"
	}
	return i.Name + " is up, gateway " + i.Gateway + " does not answer"
}

// Interfaces are all network interfaces that the machine manages.
type Interfaces []Interface

// String describes the interfaces in one line.
func (all Interfaces) String() string {
	var each []string
	for _, i := range all {
		each = append(each, i.String())
	}
	return strings.Join(each, "; ")
}

// AnyFound reports whether the machine has a device for one of the interfaces.
func (all Interfaces) AnyFound() bool {
	return slices.ContainsFunc(all, func(i Interface) bool { return !i.Missing })
}

// Disconnected reports whether the machine manages interfaces, and none of them has a carrier.
func (all Interfaces) Disconnected() bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(i Interface) bool { return i.Carrier })
}
