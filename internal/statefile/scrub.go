package statefile

// ScrubName is the file in the data directory that holds the schedule, progress and findings of the
// scrub. It exists once a pass has begun. Without it, the engine only begins the next pass sooner.
const ScrubName = "scrub"

// ScrubFile is the kind of that file.
const ScrubFile Kind = "NARADSCR"
