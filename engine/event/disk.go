package event

// Events of the free space of the disk.
type (
	// DiskFull reports that produces are refused from now on, because fewer than Floor bytes are
	// free, or too few inodes.
	DiskFull struct {
		Free, Floor int64
		NoInodes    bool
	}
	// DiskHasRoom reports that produces are accepted again.
	DiskHasRoom struct{ Free, Floor int64 }
	// ReserveRemoved reports that Bytes of the reserve file were released.
	ReserveRemoved struct{ Bytes int64 }
)

func (DiskFull) IsEvent()       {}
func (DiskHasRoom) IsEvent()    {}
func (ReserveRemoved) IsEvent() {}
