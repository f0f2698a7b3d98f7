package main

import (
	"fmt"

	"narad/client"
	"narad/server/declare/terms"
)

// storedBytes returns the size of one copy of a topic's available partitions.
func storedBytes(t client.Topic) (bytes int64) {
	for _, p := range t.PartitionStats {
		bytes += p.Size
	}
	return bytes
}

// addSizeRow adds the size limit, if there is one, to the output of "topic info".
func addSizeRow(w table, t client.Topic) {
	if t.MaxSizeBytes == 0 {
		return
	}
	text := fmt.Sprintf("%s, of which %s is used", terms.Size(t.MaxSizeBytes), sizeText(storedBytes(t)))
	if t.Partial {
		text += " by the available partitions; the others count too"
	}
	w.row("max size", text)
}

// warnOfKeptMessages warns about a size limit that workers cannot free any space under.
func (a *app) warnOfKeptMessages(t client.Topic) {
	if t.MaxSizeBytes > 0 && !t.DeleteAcked {
		a.note("acked messages count toward the size limit of %s, and are kept %s; to free them at once, "+
			`run "narad topic edit %[1]s --delete-acked"`, t.Name, keptText(t.RetentionMs))
	}
}

func keptText(retentionMs int64) string {
	if retentionMs == 0 {
		return "forever"
	}
	return "for " + retentionText(retentionMs)
}
