package machine

import (
	"context"

	"github.com/cairn-os/cairn/pkg/linux/vt"
	"github.com/cairn-os/cairn/pkg/machine/screen"
)

// showScreen keeps the status on the machine's display until ctx ends. Init replaces it when this process ends.
func (m *Machine) showScreen(ctx context.Context) {
	screen.Run(ctx, screen.Options{
		Display: secondTerminal{}, Cheap: m.localStatus, Full: m.inspector.Full, SupportText: m.opt.Config.Health.SupportText, Log: m.opt.Log,
	})
}

// secondTerminal is the screen's place. The kernel's messages and the login have the first terminal.
type secondTerminal struct{}

func (secondTerminal) Present() bool { return vt.HasDisplay("/sys") }

func (secondTerminal) Draw(text string) error {
	if err := vt.Second.Draw(text); err != nil {
		return err
	}
	return vt.Second.ShowOnce()
}
