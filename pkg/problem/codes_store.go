package problem

const (
	freeSpace = "Find what takes the space with `du -xm -d 5 /var | sort -n | tail -n 20`, and delete those files, or the pod or claim that has them."
	// BusyBox's du cannot count inodes.
	freeInodes = "Find the directories with the most files with `find /var -xdev | sed 's,/[^/]*$,,' | cut -d/ -f-6 | sort | uniq -c | sort -n | tail`, " +
		"and delete those files, or the pod or claim that has them."
	freeQuota = "Delete objects that you do not need; space returns at once."
)

// Problems of the disk that holds the store.
var (
	StoreDiskLow  = define("StoreDiskLow", Warning, Disk, "The disk of a member of the store has little space left.", freeSpace)
	StoreDiskFull = define("StoreDiskFull", Error, Disk,
		"The disk of a member of the store is full. The store refuses new objects unless another server can lead.", freeSpace)
	StoreInodesLow = define("StoreInodesLow", Warning, Disk, "The disk of a member of the store has few inodes left.", freeInodes)
	StoreNoInodes  = define("StoreNoInodes", Error, Disk,
		"The disk of a member of the store has no inodes left. The store refuses new objects unless another server can lead.", freeInodes)
)

// Problems of the store as a whole, which each member reports.
var (
	StoreNearQuota = define("StoreNearQuota", Warning, Datastore, "The objects take most of the store's quota. The store deletes and refuses Events.", freeQuota)
	StoreAtQuota   = define("StoreAtQuota", Error, Datastore,
		"The objects take all of the store's quota. The store refuses new ones; deleting and scaling down work.", freeQuota)
	StoreLeaderDiskFull = define("StoreLeaderDiskFull", Error, Datastore,
		"The store refuses new objects, because the disk of its leader is full and no other server can lead.",
		"Run `cairnctl status` on that server, and follow its remedy.")
	EtcdNotCompacted = define("EtcdNotCompacted", Warning, Datastore, "The history of the external etcd grows. At etcd's quota, all writes will fail.",
		"Give etcd's user the role root, or start etcd with --auto-compaction-retention=1h.")
	StoreSnapshotFailed = define("StoreSnapshotFailed", Warning, Backups, "The store could not take its last snapshot.",
		"`cairnctl store status` says why. Remove the cause, and run `cairnctl store snapshot`.")
)
