package screen

import (
	"strings"

	"rsc.io/qr"
)

// QRCode returns the lines of a QR code for light text on a dark terminal, with a light border. A line holds two rows of the code.
// There are no lines if text is too long for a QR code.
func QRCode(text string) []string {
	code, err := qr.Encode(text, qr.L)
	if err != nil {
		return nil
	}
	const border = 2
	var lines []string
	for y := -border; y < code.Size+border; y += 2 {
		var line strings.Builder
		for x := -border; x < code.Size+border; x++ {
			line.WriteString(halfBlocks(!code.Black(x, y), !code.Black(x, y+1)))
		}
		lines = append(lines, line.String())
	}
	return lines
}

// halfBlocks returns the character whose upper and lower half are lit as told.
func halfBlocks(upper, lower bool) string {
	switch {
	case upper && lower:
		return "█"
	case upper:
		return "▀"
	case lower:
		return "▄"
	}
	return " "
}
