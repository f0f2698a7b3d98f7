package main

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	bolt "go.etcd.io/bbolt"
)

// memTableSize is small enough that the workload causes flushes and compactions.
const memTableSize = 32 << 10

type boltStore struct{ *bolt.DB }

var bucket = []byte("kv")

func openBolt() (store, error) {
	db, err := bolt.Open("bolt.db", 0o600, nil)
	return boltStore{db}, err
}

func (s boltStore) Commit(pairs map[string][]byte) error {
	return s.Update(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists(bucket)
		if err != nil {
			return err
		}
		for k, v := range pairs {
			err = errors.Join(err, b.Put([]byte(k), v))
		}
		return err
	})
}

func (s boltStore) All() (map[string][]byte, error) {
	pairs := map[string][]byte{}
	return pairs, s.View(func(tx *bolt.Tx) (err error) {
		for problem := range tx.Check() {
			err = errors.Join(err, problem)
		}
		if b := tx.Bucket(bucket); b != nil && err == nil {
			err = b.ForEach(func(k, v []byte) error { pairs[string(k)] = bytes.Clone(v); return nil })
		}
		return err
	})
}

type pebbleStore struct{ *pebble.DB }

func openPebble() (store, error) {
	db, err := pebble.Open(".", &pebble.Options{MemTableSize: memTableSize, FormatMajorVersion: pebble.FormatNewest})
	return pebbleStore{db}, err
}

func (s pebbleStore) Commit(pairs map[string][]byte) (err error) {
	b := s.NewBatch()
	for k, v := range pairs {
		err = errors.Join(err, b.Set([]byte(k), v, nil))
	}
	return errors.Join(err, b.Commit(pebble.Sync))
}

func (s pebbleStore) All() (map[string][]byte, error) {
	it, err := s.NewIter(nil)
	if err != nil {
		return nil, err
	}
	pairs := map[string][]byte{}
	for it.First(); it.Valid(); it.Next() {
		pairs[string(it.Key())] = bytes.Clone(it.Value())
	}
	return pairs, it.Close()
}

type levelStore struct{ *leveldb.DB }

func openLevel() (store, error) {
	db, err := leveldb.OpenFile(".", &opt.Options{WriteBuffer: memTableSize})
	return levelStore{db}, err
}

func (s levelStore) Commit(pairs map[string][]byte) error {
	var b leveldb.Batch
	for k, v := range pairs {
		b.Put([]byte(k), v)
	}
	return s.Write(&b, &opt.WriteOptions{Sync: true})
}

func (s levelStore) All() (map[string][]byte, error) {
	it := s.NewIterator(nil, nil)
	defer it.Release()
	pairs := map[string][]byte{}
	for it.Next() {
		pairs[string(it.Key())] = bytes.Clone(it.Value())
	}
	return pairs, it.Error()
}
