package statefile

// VersionName is the file in a single node's ingress directory that records a metastore version
// recent enough to contain the topics of all accepted messages.
const VersionName = "metastore.version"

// VersionFile is the format of that file.
const VersionFile Kind = "NARADMSV"
