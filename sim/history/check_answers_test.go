package history

import "testing"

func TestAnswersMatchWhatBecameOfTheJob(t *testing.T) { // MSG-10, MSG-11
	const acked = "0 produce a; 1 deliver a; 2 ack a; "
	oneNode(t, topicOf(Tracked, 1),
		situation{"", acked + "3 find a state=finished"},
		situation{"", "0 produce a; 1 deliver a; 2 ack a unknown; 3 crash; 4 find a state=finished"},
		situation{"MSG-10", "0 produce a; 1 deliver a; 2 find a state=finished; 3 ack a"},
		situation{"MSG-10", "0 produce a; 1 remove a; 2 power-loss; 3 find a state=finished"},

		situation{"", "0 produce a; 1 remove a unknown; 3 find a state=deleted"},
		situation{"MSG-10", acked + "3 remove a refused; 4 find a state=deleted"},
		situation{"MSG-10", acked + "3 find a state=dead"},

		situation{"MSG-10", acked + "3 crash; 4 find a state=unknown"},
		situation{"", acked + "3 find a state=unknown partial=1"},
		situation{"", acked + "3 corrupt-state; 4 find a state=unknown"},

		situation{"MSG-11", acked + "5 find a state=open"},
		situation{"", acked + "2.05 crash; 5 find a state=open"},

		situation{"MSG-11", "0 produce a; 1 find a state=absent"},
		situation{"", "0 produce a; 1 find a state=absent partial=1"},
		situation{"", "0 produce a until=2; 1 find a state=absent"},
		situation{"", acked + "3 find a state=absent"})

	source, dead := topicOf(Tracked, 1), topicOf(Tracked, 1)
	source.MaxDeliveries, source.DeadLetterTopic, dead.Name = 9, "d", "d"
	const died = "0 produce a; 1 dead-letter a; "
	judgeAll(t, 1, []Topic{source, dead},
		situation{"", died + "2 purge topic=d; 3 find a state=dead"},
		situation{"MSG-10", died + "2 purge topic=d; 3 find a state=finished"},
		situation{"MSG-10", died + "2 redrive a topic=d; 3 find a state=dead"},
		situation{"", died + "2 redrive a topic=d; 3 dead-letter a; 4 find a state=dead"})
}
