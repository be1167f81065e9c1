package problem

// Problems of the processes that init supervises.
var (
	ProcessCrashing = define("ProcessCrashing", Error, Processes, "A process has ended by itself, and is not ready again.",
		"Init starts it again. See its log.")
)
