package problem

// Problems of the cluster's nodes.
var (
	NodeDown = define("NodeDown", Warning, Cluster, "Another machine is off, cut off or not Ready.",
		"Switch it on. If it is gone for good, delete its Node.")
	NodePressure = define("NodePressure", Error, Cluster, "A node evicts pods, because it is short of disk space, inodes, memory or process IDs.",
		"See `cairnctl help troubleshooting`.")
	PodNetworkCut = define("PodNetworkCut", Error, Cluster, "A node answers at its own address, but not in the pod network.",
		"Open the pod network's port between the machines.")
	WireGuardDown = define("WireGuardDown", Error, Cluster,
		"A node cannot set up WireGuard, so its pods reach no other node. While it is the only node, this is a warning.",
		"See `cairnctl logs node`.")
)

// Problems of local-path volumes.
var (
	VolumeUnreadable = define("VolumeUnreadable", Error, Volumes, "A disk with volumes fails or does not answer.",
		"Check the disk or the file server.")
	VolumeMissing = define("VolumeMissing", Error, Volumes, "The directory of a volume is missing on its machine.",
		"Restore it, or run `cairnctl volumes create-empty`.")
	VolumeHasOldFiles = define("VolumeHasOldFiles", Error, Volumes, "The machine has files of an earlier claim with the name of a new one.",
		"Restore the files, or start without them.")
	VolumeMisplaced = define("VolumeMisplaced", Error, Volumes, "The machine has the directory of a volume that is bound to another node.",
		"Move the volume, or remove the directory.")
	VolumeNodeGone = define("VolumeNodeGone", Error, Volumes, "A volume is on a node that does not exist any more.",
		"Let the machine with its disk join, or run `cairnctl volumes recover`.")
	VolumeSuperseded = define("VolumeSuperseded", Warning, Volumes,
		"A volume was recovered on another machine while this one was away. The trash keeps its files here, which may be newer.",
		"Restore them under another name, or run `cairnctl volumes remove`.")
	VolumeOverCapacity = define("VolumeOverCapacity", Warning, Volumes,
		"A volume uses more than its claim asked for. While its disk has less than 10% free, this is an error.",
		"Delete files in it, or raise the capacity of its PersistentVolume.")
	VolumeTrashInTheWay = define("VolumeTrashInTheWay", Warning, Volumes,
		"A disk is short of space or inodes, and the deleted volumes that would end that are less than a day old.",
		"If you do not need them, run `cairnctl volumes remove`.")
	VolumeWarning = define("VolumeWarning", Warning, Volumes, "A setting of a volume has no effect, or the list of volumes cannot be read.",
		"See `cairnctl help volumes`.")
)

// Problems of manifests, charts and the built-in add-ons.
var (
	ManifestFailed = define("ManifestFailed", Error, Addons, "A manifest cannot be applied.",
		"Cairn keeps trying. `kubectl -n kube-system get addons` has the whole error.")
	ManifestWarning = define("ManifestWarning", Warning, Addons, "The API server has warned of an object of a manifest.",
		"See `kubectl -n kube-system describe addon`.")
	ChartFailed = define("ChartFailed", Error, Addons, "Helm cannot install or upgrade a HelmChart.",
		"See `kubectl describe helmchart`.")
	ChartWaiting = define("ChartWaiting", Warning, Addons, "Helm waits for a hook or for the objects of a HelmChart.",
		"See `kubectl describe helmchart`.")
	ChartWarning = define("ChartWarning", Warning, Addons, "A HelmChart is installed with a warning.",
		"See `kubectl describe helmchart`.")
	AddonSettingIgnored = define("AddonSettingIgnored", Warning, Addons, "A value, file or ConfigMap that k3s reads has no effect here.",
		"See `cairnctl help k3s`.")
	APIServiceDown = define("APIServiceDown", Error, Addons, "An aggregated API does not answer, so no namespace can be deleted.",
		"Fix its Service, or delete the APIService.")
	ServiceNotPublished = define("ServiceNotPublished", Error, Addons, "A Service of type LoadBalancer gets no address.",
		"See `cairnctl help services`.")
)

// Problems of workloads, and of the pods that are their causes.
var (
	PodRefused = define("PodRefused", Error, Workloads, "The API server refuses the pods of a workload.",
		"See `kubectl describe` of the workload.")
	StaticPodRefused = define("StaticPodRefused", Error, Workloads, "The kubelet has made no pod of a file in the directory of static pods.",
		"Fix or delete the file. `cairnctl logs node` says what is wrong with it.")
	PodUnschedulable = define("PodUnschedulable", Error, Workloads, "No node can run a pod.",
		"See `kubectl describe pod`.")
	ClaimUnbound = define("ClaimUnbound", Error, Workloads, "A pod waits for a claim that gets no volume.",
		"See `kubectl describe pvc`.")
	PodRejected = define("PodRejected", Error, Workloads, "A kubelet has rejected or evicted a pod, and its workload lacks it.",
		"See `kubectl describe pod`.")
	PodOnDeadNode = define("PodOnDeadNode", Error, Workloads, "A pod or its volume is on a node that is not Ready, and no other pod serves in its place.",
		"Switch the machine on, or run `cairnctl volumes recover`.")
	PodNotRunning = define("PodNotRunning", Error, Workloads, "The API calls a pod ready, but its machine runs none of its containers.",
		"See `cairnctl logs node`.")
	ImageMissing = define("ImageMissing", Error, Workloads, "A node lacks the image of a container, and cannot pull it.",
		"Check its name and the registry, or copy an archive of the image to the node.")
	ImageNotCached = define("ImageNotCached", Notice, Workloads, "A server has no copy of an image for pods that move while the registry is away.",
		"See `cairnctl help registries`.")
	PodCannotStart = define("PodCannotStart", Error, Workloads, "A pod or one of its containers does not start.",
		"See `kubectl describe pod`.")
	PodCrashing = define("PodCrashing", Error, Workloads, "A container keeps crashing.",
		"See `kubectl logs`.")
	WorkloadDown = define("WorkloadDown", Error, Workloads, "No pod of a workload serves, whatever the reason.",
		"See `kubectl describe` of the workload.")
	WorkloadDegraded = define("WorkloadDegraded", Warning, Workloads, "Fewer pods of a workload serve than it asks for, or they are still starting.",
		"See `kubectl describe` of the workload.")
)
