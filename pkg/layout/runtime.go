package layout

// Runtime is an OCI runtime, which starts containers. The name is that of its program, and of its handler in a RuntimeClass.
type Runtime string

// Runtimes returns those of a machine. The first is the default.
func Runtimes() []Runtime { return []Runtime{"crun", "runc"} }

// StateDir returns the directory in which the runtime keeps its containers, below the name of containerd's namespace.
func (r Runtime) StateDir() string { return ContainerdRunDir + "/" + string(r) }
