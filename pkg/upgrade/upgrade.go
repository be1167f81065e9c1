// Package upgrade brings another release to this machine, and goes back if that release does not become healthy. It never
// writes to the running slot.
//
// An upgrade is a list of steps. Each one prints its name and time when it has ended, as the phases of a boot do: "upgrade to
// 1.4.0: step 2/9 write 38.2s". "cairnctl upgrade status" and the history use the same names.
//
//	step      what it does                                              what a power cut during the step leaves
//	check     reads the signed lists and both slots; may refuse         only the request, which is checked again
//	write     zeros over the inactive slot's boot sector; root: chunks  the old release boots; the inactive slot has no boot
//	          of the running slot, then downloads, and the verity tree; file system
//	          boot: all but its first 4 KiB
//	verify    reads both back, then writes the first 4 KiB of boot;     the same, or the slot is whole
//	          seals the key of an encrypted machine for the slot
//	snapshot  keeps the state of the Kubernetes store                   the slot is whole, nothing is armed: the old release boots
//	arm       one write of the boot selector's state                    the old release boots, or the new one on trial
//	drain     moves the pods to other machines                          the new release boots on trial
//	restart   asks init for an orderly restart                          the new release boots on trial
//	judge     the new release: health checks until the deadline         one try less; the next boot judges again
//	confirm   the boot selector, init and the history are told          the next boot does what is left of it
//
// A Request may stop after verify (Prepare) or after arm (NoReboot). An upgrade that was interrupted simply runs again: check
// finds out what is in the slot, and write brings the rest. A slot that is whole is not written at all.
//
// A release that is not healthy in time is left again. Its attempt is closed first, then the boot selector rolls back: after a
// power cut in between the next boot goes back. Its version goes into quarantine.
//
// # Where to read
//
//	run.go         the steps up to the restart, in their order; check.go has the first one
//	request.go     how an operator's request outlasts a power cut during the check
//	trial.go       what follows the restart: judge, confirm, or go back
//	slotwriter.go  how the inactive slot becomes what the release says
//	space.go       what a full data disk stops
//	drivers.go     what a release without a driver in use stops
//	next.go        what the machine does by itself, as functions without side effects
//	state.go       where the machine stands, by its disk: package history's files and the boot selector's state
//	auto.go        does what next.go says; manager.go serves operators; node.go serves the cluster
//
// # Trust
//
// Only signed lists are trusted. Each chunk must hash to its ID in the index, and each image as a whole to the manifest's
// digest after it was read back from the medium.
//
// # Memory
//
// An upgrade with a root of 126 MB took 13 MiB at most (2026-11). The bound is 28 MiB and 1/64 of the root: four chunks that
// arrive, four that are split, one that is decompressed and one that is written (up to 1 MiB each), a delta's dictionary twice
// (up to 4 MiB), and the verity tree. Sealing holds the boot image and its files for a moment, about 60 MB.
package upgrade
