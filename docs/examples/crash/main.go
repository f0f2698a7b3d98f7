// Command kv is the workload and the check for three embedded Go stores.
//
//	kv bbolt|pebble|goleveldb load    commit transactions, printing "ack N" after each
//	kv bbolt|pebble|goleveldb verify  compare the store with the ack lines on standard input
//
// Transaction N writes N under "last" and a value under its own key. After a crash, the store must
// hold exactly the transactions up to "last", which must include every acknowledged one.
package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
)

const transactions = 60

// store is a key-value store in the working directory.
type store interface {
	// Commit writes the pairs atomically and durably.
	Commit(pairs map[string][]byte) error
	// All returns every pair.
	All() (map[string][]byte, error)
	Close() error
}

func main() {
	log.SetFlags(0)
	stores := map[string]func() (store, error){"bbolt": openBolt, "pebble": openPebble, "goleveldb": openLevel}
	commands := map[string]func(store) error{"load": load, "verify": verify}
	if len(os.Args) != 3 || stores[os.Args[1]] == nil || commands[os.Args[2]] == nil {
		log.Fatal("usage: kv bbolt|pebble|goleveldb load|verify")
	}
	s, err := stores[os.Args[1]]()
	if err != nil {
		log.Fatal("open: ", err)
	}
	if err := errors.Join(commands[os.Args[2]](s), s.Close()); err != nil {
		log.Fatal(err)
	}
}

func key(n int) string { return fmt.Sprintf("key-%04d", n) }

// value is up to 6 KB long, so that writes span sectors and pages.
func value(n int) []byte { return bytes.Repeat([]byte(key(n)), 1+n*131%750) }

func load(s store) error {
	for n := 1; n <= transactions; n++ {
		if err := s.Commit(map[string][]byte{key(n): value(n), "last": []byte(strconv.Itoa(n))}); err != nil {
			return err
		}
		fmt.Println("ack", n)
	}
	return nil
}

func verify(s store) error {
	acked := 0
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		acked++
	}
	pairs, err := s.All()
	if err != nil {
		return err
	}
	last, _ := strconv.Atoi(string(pairs["last"])) // 0 if the store is empty
	delete(pairs, "last")
	if last < acked {
		return fmt.Errorf("%d transactions were acknowledged, but the store has %d", acked, last)
	}
	if len(pairs) != last {
		return fmt.Errorf("the store has %d keys after transaction %d", len(pairs), last)
	}
	for n := 1; n <= last; n++ {
		if !bytes.Equal(pairs[key(n)], value(n)) {
			return fmt.Errorf("%s has the wrong value", key(n))
		}
	}
	return nil
}
