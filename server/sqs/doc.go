// Package sqs serves Amazon SQS's API, so that its clients work unchanged. It is a front on package
// broker, which authorizes, limits, routes and counts every request.
//
// This package is not a stable API.
//
// A queue is a topic with durable leases. CreateQueue also makes it delete acked messages. Queue
// attributes that have no topic setting are kept in the topic's properties. A FIFO queue is an
// ordered topic; see fifo.go.
//
// SQS has two protocols: JSON, and the older Query, which posts a form and responds with XML. Each
// has a reader and a writer, and everything between them is shared:
//
//	jsonReader ─┐                     ┌─ jsonWriter
//	            ├─ request ─ action ──┤
//	queryNode  ─┘                     └─ xmlWriter
//
// # Invariants
//
//	Q1  An action validates its whole request before its first effect. In a batch, an invalid entry
//	    fails alone, unless it lacks a member that a FIFO queue requires.
//	Q2  A condition that may pass by itself gets a 5xx status. Some clients, such as Celery's
//	    workers, exit at the first 4xx.
//	Q3  A response is well-formed whatever text it quotes.
//
// Read server.go first, then actions.go. errors.go maps the broker's codes to SQS's errors.
package sqs
