package main

import (
	"errors"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/initctl"
)

var errShutdownUsage = errors.New("only `shutdown [-h|-H|-P|-r] now` works here")

// stopVerb returns what the command name asks of init. halt does the same as poweroff.
//
// QEMU's guest agent runs `shutdown -h -P +0 MESSAGE`. Nothing schedules a shutdown here, so each other time is an error, and so is
// none, which means in a minute.
func stopVerb(name string, args []string) (initctl.Verb, error) {
	if name == "reboot" {
		return initctl.VerbReboot, nil
	}
	if name != "shutdown" {
		return initctl.VerbPowerOff, nil
	}
	verb, timed := initctl.VerbPowerOff, false
	for _, arg := range args {
		switch {
		case arg == "-r":
			verb = initctl.VerbReboot
		case arg == "-h", arg == "-H", arg == "-P":
		case arg == "now", arg == "+0":
			timed = true
		case !timed || strings.HasPrefix(arg, "-"): // other words after the time are a message
			return "", errShutdownUsage
		}
	}
	if !timed {
		return "", errShutdownUsage
	}
	return verb, nil
}
