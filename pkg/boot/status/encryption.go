package status

import "strings"

// What has unlocked the data partition.
const (
	ByTPM         = "tpm"
	ByTang        = "tang"
	ByRecoveryKey = "recovery-key"
)

// UnlockerName returns ByTPM, ByTang or ByRecoveryKey in words for a sentence.
func UnlockerName(by string) string {
	switch by {
	case ByTPM:
		return "the TPM"
	case ByTang:
		return "Tang"
	}
	return "the recovery key"
}

// Encryption describes the encryption of the data partition. The zero value is a partition in clear.
type Encryption struct {
	On         bool     `json:"on"`
	UnlockedBy string   `json:"unlocked_by,omitempty"` // in this boot: ByTPM, ByTang or ByRecoveryKey
	TPM        bool     `json:"tpm,omitempty"`         // the key is sealed to the TPM
	Tang       []string `json:"tang,omitempty"`        // the URLs of the servers that unlock the machine
	// RecoveryKeyUnfetched says that nobody has the recovery key yet. It does not change the verdict.
	RecoveryKeyUnfetched bool   `json:"recovery_key_unfetched,omitempty"`
	Error                string `json:"error,omitempty"` // why the keys cannot be read
}

// String describes e for people.
func (e Encryption) String() string {
	if !e.On {
		return "off"
	}
	if e.Error != "" {
		return "on; " + e.Error
	}
	var ways []string
	if e.TPM {
		ways = append(ways, "the TPM")
	}
	for _, url := range e.Tang {
		ways = append(ways, "Tang at "+url)
	}
	return "on, by " + strings.Join(ways, " or ") + "; this boot was unlocked by " + UnlockerName(e.UnlockedBy)
}
