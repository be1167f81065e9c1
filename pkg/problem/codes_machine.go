package problem

// Problems of a machine that is no node.
var (
	ConfigUnusable = define("ConfigUnusable", Error, Boot, "The configuration is wrong, and there is no earlier one. The machine joins no cluster.",
		"Fix the errors below, as `cairnctl help config` says.")
	EncryptionImpossible = define("EncryptionImpossible", Error, Boot, "The machine cannot encrypt its disk, so it joins no cluster.",
		"See `cairnctl help encryption`.")
	NotInstalled = define("NotInstalled", Error, Boot, "The system is an installer, or its installation was refused.",
		"See `cairnctl help install`.")
	SeedBackupNotRestored = define("SeedBackupNotRestored", Error, Boot, "The backup beside the seed is not restored yet, or cannot be.",
		"Fix seed/backup.age and seed/backup.key and reboot, or use `cairnctl restore`.")
)

// Problems of a machine's disks and devices.
var (
	DataDiskFailed = define("DataDiskFailed", Error, Disk, "The file system of the data disk has an error, and cannot be used.",
		"If a restart does not repair it, replace the disk.")
	DataDiskRepaired = define("DataDiskRepaired", Warning, Disk, "This boot has repaired an error of the data disk.",
		"Make sure that backups leave the machine.")
	DiskWornOut = define("DiskWornOut", Warning, Disk, "A disk has used up its rated life, or most of its spare blocks.",
		"Replace the disk.")
	RecoveryKeyUnfetched = define("RecoveryKeyUnfetched", Warning, Disk, "Nobody has the recovery key of the encrypted disk.",
		"Run `cairnctl recovery-key`, and keep the key outside of the shop.")
	DriverMissing = define("DriverMissing", Notice, Boot, "The driver of a device is in a set that the image lacks.",
		"If you need the device, build the image with its set.")
	DriverNotLoaded = define("DriverNotLoaded", Warning, Boot, "The image has the driver of a device, and it is not loaded.",
		"Run `modprobe` to try again and see the error.")
)

// Problems of a machine's network.
var (
	NetworkDown = define("NetworkDown", Error, Network, "No interface has a carrier.",
		"Check the cable and the switch, or the Wi-Fi.")
	NetworkReverted = define("NetworkReverted", Error, Network, "The configured network reached nothing. The last one that did is in use.",
		"Fix cairn.network or cairn.wifi, and run `cairnctl config apply`.")
	NetworksOverlap = define("NetworksOverlap", Error, Settings, "A network of the machine overlaps one of the cluster.",
		"See `cairnctl help network`.")
	ServersElsewhere = define("ServersElsewhere", Error, Network, "The servers were in another network, and do not answer.",
		"Check the uplink and the servers. If they have new addresses, run `cairnctl cluster reconnect ADDRESS`.")
	ServersUnreachable = define("ServersUnreachable", Error, Network, "An agent reaches none of its servers.",
		"See `cairnctl status` on the servers. If they have new addresses, run `cairnctl cluster reconnect ADDRESS`. "+
			"If all are dead, run `cairnctl restore --promote` on one agent; see `cairnctl help dead-machine`.")
	NameServersSilent = define("NameServersSilent", Warning, Network, "No name server answers, so only the cluster's own names resolve.",
		"Check the router and the uplink.")
	RemoteLinkDown = define("RemoteLinkDown", Warning, Network, "Remote commands do not reach the machine through one of the servers.",
		"See `cairnctl status` on that server.")
)

// Problems of the processes that init supervises.
var (
	ProcessCrashing = define("ProcessCrashing", Error, Processes, "A process has ended by itself and is not ready again, or ends again and again.",
		"Init starts it again. See its log.")
	ProcessStarting = define("ProcessStarting", Error, Processes, "A process starts, stops, or waits for another one.",
		"See its log if that lasts.")
	ProcessStopped = define("ProcessStopped", Error, Processes, "Somebody has stopped a process.",
		"Start it with `cairnctl start`.")
	ProcessHung = define("ProcessHung", Error, Processes, "A process has given no sign of life for 20 seconds.",
		"Init restarts it after a minute.")
	ProcessStarved = define("ProcessStarved", Error, Processes, "A process does not answer, because it waits for a CPU.",
		"The machine is overloaded: `top` shows by what.")
	AddressSpaceLow = define("AddressSpaceLow", Error, Processes, "A process has used 85% of what 32 bits can address.",
		"It will fail at 100%: use a 64-bit machine for a cluster of this size.")
	ProcessDegraded = define("ProcessDegraded", Error, Settings, "A process runs, but a part of its work fails.",
		"See its log.")
)

// Problems of the parts of Kubernetes on a machine.
var (
	StoreSilent = define("StoreSilent", Error, Datastore, "The store does not answer.",
		"See `cairnctl store status`.")
	StoreNoQuorum = define("StoreNoQuorum", Error, Datastore, "Too few of the store's voters are online, so nothing can be written.",
		"Start the other servers. See `cairnctl store status`.")
	StoreVoterOffline = define("StoreVoterOffline", Warning, Datastore, "A voter of the store is offline. The others still have a quorum.",
		"Start that machine. If it is gone for good, delete its Node.")
	StoreRolledBack = define("StoreRolledBack", Warning, Datastore, "A rollback has restored the snapshot from before the upgrade.",
		"See `cairnctl help upgrade`.")
	APIUnreachable = define("APIUnreachable", Error, ControlPlane, "No API server answers the node. Its pods keep running.",
		"See `cairnctl status` on the servers. If they have new addresses, run `cairnctl cluster reconnect ADDRESS`.")
	RunsOffline = define("RunsOffline", Warning, ControlPlane, "The machine has started without a server, and runs the pods that it last had.",
		"Start a server. See `cairnctl help offline`.")
	PodWaitsForServer = define("PodWaitsForServer", Error, ControlPlane, "The machine has started without a server, and this pod needs one.",
		"Start a server. See `cairnctl help offline`.")
	PodNeedsServer = define("PodNeedsServer", Notice, Workloads, "A pod would not start if the machine restarted while no server answers.",
		"See `cairnctl help offline`.")
	OfflineRecordStale = define("OfflineRecordStale", Warning, Node, "Without a server the machine would start older pods, or none.",
		"See `cairnctl logs node`.")
	NodeNotReady = define("NodeNotReady", Error, Node, "The machine's Node is not Ready, so Kubernetes starts no pods on it.",
		"See `cairnctl logs node`.")
	HealthCheckFailed = define("HealthCheckFailed", Error, Node, "A check fails that a new release must pass too.",
		"See `cairnctl help upgrade`.")
	StatusIncomplete = define("StatusIncomplete", Error, Workloads, "A part of the machine or of the cluster did not tell its state.",
		"Try again in a minute.")
)

// Problems of a machine's settings, its upgrades and its backups.
var (
	ConfigInvalid = define("ConfigInvalid", Error, Settings, "The configuration is wrong. An earlier one is in use.",
		"Fix the errors below, and restart the machine.")
	ConfigNotApplied = define("ConfigNotApplied", Error, Settings, "The last change of the configuration has failed.",
		"Fix that, and run `cairnctl config apply`.")
	ConfigWarning = define("ConfigWarning", Warning, Settings, "A part of the configuration does not do what one expects.",
		"See `cairnctl config check`.")
	BootPhaseFailed = define("BootPhaseFailed", Error, Settings, "A phase of the boot has failed.",
		"Fix that, and restart the machine.")
	AgentHasServerToken = define("AgentHasServerToken", Warning, Settings, "The token in an agent's configuration admits servers too.",
		"Replace it by that of `cairnctl token create` on a server.")
	BootLoaderNotRenewed = define("BootLoaderNotRenewed", Warning, Settings, "A PC's disk did not get the shim and GRUB of the running release.",
		"See `cairnctl help secure-boot`.")
	SpareLoaderStarted = define("SpareLoaderStarted", Warning, Settings, "A PC's firmware has started a slot's boot partition, not CAIRN_SYS.",
		"In the firmware's setup, put the boot entry Cairn first. See `cairnctl help install`.")
	UpgradeStalled = define("UpgradeStalled", Warning, Settings, "An upgrade has stopped or was refused before its trial.",
		"See `cairnctl upgrade status`.")
	UpgradeRolledBack = define("UpgradeRolledBack", Warning, Settings, "The machine has rolled back from the last release that it tried.",
		"See `cairnctl upgrade history`.")
	BackupFailed = define("BackupFailed", Error, Backups, "The last scheduled backup has failed.",
		"Fix that; `cairnctl backup send` tries again at once.")
	BackupOverdue = define("BackupOverdue", Error, Backups, "A backup has been due for a day.",
		"See `cairnctl logs cairnd`.")
	BackupSetAside = define("BackupSetAside", Error, Backups, "This server seems to replace one whose backup is not restored.",
		"To bring that cluster back, run `cairnctl backup fetch` with that name, and `cairnctl restore` with the file. "+
			"To go on with this one, run `cairnctl backup send --new-cluster`.")
	BackupNotConfigured = define("BackupNotConfigured", Warning, Backups, "The machine has data, and no target for backups.",
		"Set cairn.backup; see `cairnctl help backup-schedule`.")
	BackupTargetRemoved = define("BackupTargetRemoved", Warning, Backups, "The machine has sent backups, and has no target any more.",
		"Set cairn.backup again; see `cairnctl help backup-schedule`.")
)
