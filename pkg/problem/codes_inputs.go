package problem

// Problems of the files that owners bring. None of them makes a machine unfit to run what it has.
var (
	ImageArchiveInvalid = define("ImageArchiveInvalid", Error, Workloads, "An image archive is damaged, cut short, or has no image for this machine.",
		"Copy the file again, or delete it.")
	ImageArchiveTooLarge = define("ImageArchiveTooLarge", Error, Workloads, "The images of an archive do not fit on the disk.",
		"Delete the file, or free space on /var; it is imported within a minute of there being room.")
	ImageImportFailed = define("ImageImportFailed", Error, Workloads, "An image archive could not be read, or containerd did not import it.",
		"Cairn tries again, less and less often. See `cairnctl logs containerd`. Copy the file again, or delete it.")
	ImageArchiveIgnored = define("ImageArchiveIgnored", Warning, Workloads, "A file in a directory of image archives does not have the name of one.",
		"Rename the file if it is an archive, or delete it.")
	RegistriesFileInvalid = define("RegistriesFileInvalid", Error, Workloads, "k3s's registries.yaml has an error, so none of its mirrors and logins is used.",
		"Fix or delete the file, and run `cairnctl restart containerd`.")
	ManifestMisnamed = define("ManifestMisnamed", Error, Addons, "An editor has added .txt to the name of a manifest, so it is not applied.",
		"Remove .txt from its name.")
	ManifestIgnored = define("ManifestIgnored", Warning, Addons, "A file in the manifests directory is not applied.",
		"Fix or delete it. To keep it as it is, create a file of the same name with .skip at its end.")
	TooManyManifests = define("TooManyManifests", Error, Addons, "The manifests directory has too many files, so the last ones are not applied.",
		"Move out what is no manifest, and look for links to large directories.")
)
