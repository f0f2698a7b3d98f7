package sqs

import (
	"errors"

	"narad/engine"
	"narad/server/broker"
	"narad/server/broker/auth"
)

// receiptAction is what a request does with the messages that its receipts name.
type receiptAction int

const (
	actionDelete receiptAction = iota
	actionChangeVisibility
)

func deleteMessage(x *exchange) error    { return x.settleOne(actionDelete) }
func changeVisibility(x *exchange) error { return x.settleOne(actionChangeVisibility) }

func deleteMessageBatch(x *exchange) error { return x.settleBatch(actionDelete, deletedEntries) }

func changeVisibilityBatch(x *exchange) error {
	return x.settleBatch(actionChangeVisibility, changedEntries)
}

// These fail a batch entry, and clients ignore them by their code. SQS gives a single request
// another code.
var (
	// errMessageGone is for a change of the visibility of a deleted message.
	errMessageGone = invalidReceipt.errorf(
		"Message does not exist or is not available for visibility timeout change")
	// errExpired is for a receipt that works only while its lease lasts, as in a FIFO queue.
	errExpired = invalidReceipt.errorf("The receipt handle has expired")
)

func (x *exchange) settleOne(action receiptAction) error {
	if _, err := x.open(auth.Consume); err != nil {
		return err
	}
	// It is optional in a batch, where some SDKs leave out a 0.
	if action == actionChangeVisibility && !x.q.visibility.given {
		return missing("VisibilityTimeout")
	}
	entries := append(x.entryRoom[:0], x.q.entry)
	if err := x.settle(entries, action); err != nil {
		return err
	}
	if err := entries[0].err; err == errMessageGone || err == errExpired {
		gone := invalidValue("ReceiptHandle", x.q.receipt, "%s.", err)
		return &broker.Error{Code: broker.CodeLeaseGone, Text: gone.Error()}
	}
	return entries[0].err
}

func (x *exchange) settleBatch(action receiptAction, successful *collection) error {
	if _, err := x.open(auth.Consume); err != nil {
		return err
	}
	if err := x.checkBatch(); err != nil {
		return err
	}
	if err := x.settle(x.q.entries, action); err != nil {
		return err
	}
	x.writeBatch(successful, nil)
	return nil
}

// settle deletes messages, or changes their visibility, and leaves each result in its entry.
func (x *exchange) settle(entries []entry, action receiptAction) (err error) {
	items := x.receiptRoom[:len(entries)]
	for i := range entries {
		items[i] = entries[i].receiptItem(action)
	}
	x.call.ReleaseCPU() // the rest may wait for another node
	if action == actionChangeVisibility {
		err = x.call.ChangeVisibility(x.queue, items)
	} else {
		err = x.call.DeleteMessages(x.queue, items)
	}

	for i := range entries {
		e := &entries[i]
		e.err = items[i].Err
		switch {
		case errors.Is(e.err, engine.ErrMessageGone):
			e.err = errMessageGone
		case errors.Is(e.err, broker.ErrReceiptExpired):
			e.err = errExpired
		}
	}
	return err
}

// receiptItem parses an entry. The item has an error if the entry is invalid.
func (e *entry) receiptItem(action receiptAction) (item broker.ReceiptItem) {
	receipt, err := engine.ParseReceipt(e.receipt)
	switch {
	case e.receipt == "":
		item.Err = missing("ReceiptHandle")
	case err != nil:
		item.Err = invalidReceipt.errorf("The input receipt handle \"%.1024s\" is not a valid receipt handle.",
			e.receipt)
	case action == actionChangeVisibility:
		item.Err = e.visibility.check("VisibilityTimeout", 0, maxVisibility)
		item.Visibility = seconds(e.visibility.value)
	}
	item.Receipt = receipt
	return item
}
