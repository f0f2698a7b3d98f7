package ledger

import "narad/env/vfs"

// QuarantineSuffix is appended to the names of the files that [Quarantine] takes out of use.
const QuarantineSuffix = ".quarantined"

// Quarantine takes a damaged ledger out of use. It durably renames the journal in dir and then its
// runs, replacing any files from an earlier quarantine. The journal is renamed first, so a crash
// leaves either the whole ledger, or only runs that no journal refers to. No engine may be using
// dir.
func Quarantine(dir vfs.Dir) error {
	files, err := dir.List()
	if err != nil {
		return err
	}
	if err := dir.Rename(JournalName, JournalName+QuarantineSuffix); err != nil {
		return err
	}
	if err := dir.Sync(); err != nil {
		return err
	}
	for _, f := range files {
		if _, isRun := ParseRunName(f.Name); isRun {
			if err := dir.Rename(f.Name, f.Name+QuarantineSuffix); err != nil {
				return err
			}
		}
	}
	return dir.Sync()
}
