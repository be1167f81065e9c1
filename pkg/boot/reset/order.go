package reset

import "errors"

// Order is what an operator asks of a machine: a Request, or its retirement.
type Order struct {
	Request
	// Retire destroys the keys of the data partition. The machine does not boot again, so there is no Request.
	Retire bool
}

// ErrContradiction says that no machine can follow an Order.
var ErrContradiction = errors.New("--retire keeps nothing; leave out --keep-config")

// Check returns an error unless a machine with such a data partition can do all that o promises.
func (o Order) Check(encrypted bool) error {
	switch {
	case o.Retire && o.KeepConfig:
		return ErrContradiction
	case o.Retire && !encrypted:
		return errors.New("this machine is not encrypted, so --retire has no keys to destroy; use `cairnctl reset`, and erase or destroy the disk")
	}
	return nil
}

// Describe tells the operator what they agree to.
func (o Order) Describe(hostname string, encrypted bool) []string {
	lines := []string{"All data of " + hostname + " will be removed permanently."}
	switch {
	case o.Retire:
		return append(lines, "Its keys will be destroyed. It switches off, and needs a new installation.")
	case encrypted && !o.KeepConfig:
		return append(lines, "It will be unlocked as its seed says. To keep later changes of cairn.encryption, use --keep-config.")
	}
	return lines
}
