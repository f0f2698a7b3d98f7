package load

// Reads counts the bytes that processes have read.
type Reads struct {
	// Calls is what read(2) and its variants returned, from the page cache or not. It includes
	// what they returned from sockets, and leaves out mapped files.
	Calls int64 `json:"calls"`
	// Disk is what the disk had to deliver, including read-ahead and mapped files.
	Disk int64 `json:"disk"`
}
