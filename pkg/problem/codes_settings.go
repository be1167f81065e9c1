package problem

// Problems of a configuration that is valid.
var (
	SettingIgnored = define("SettingIgnored", Warning, Settings,
		"A config file changes what was fixed when the machine began or joined its cluster. The machine keeps the old value.",
		"Put the old value back, which `cairnctl logs join` shows, and run `cairnctl config apply --reboot`. "+
			"Only `cairnctl reset` gives the machine the new value, and erases its data.")
)
