package membership

// RoleOf returns the role of a machine: the one in the membership at path, or the configured one if there is no membership yet. A
// change of the configuration, such as an additional server_url, must not take the store and the control plane from a server. Only
// a reset gives a machine another role.
func RoleOf(path string, configured Role) Role {
	if m, err := Load(path); err == nil {
		return m.Role
	}
	return configured
}

// ReservedMemory returns how much of a machine's memory pods cannot have, in bytes. With the kernel, an idle agent uses 130 MiB and an
// idle server 315 MiB. A server with 30 large CRDs and 20 pods uses 710 MiB ("./build.sh bench cluster shop"), and needs a machine of
// 2 GiB. Larger machines run more pods, which Cairn's processes need memory for.
func (r Role) ReservedMemory(total int64) int64 {
	base := int64(150 << 20)
	if r == Server {
		base = 200<<20 + min(total*3/16, 384<<20)
	}
	return min(base+min(total/16, 1<<30), total/2)
}
