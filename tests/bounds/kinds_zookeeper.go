// Generators for ZooKeeper's protocol.

package main

import (
	"fmt"
	"slices"
	"strings"

	"oarlock.test/conformance/zookeeper/differential/wire"
)

// sharedZnodes has the requests that create the data that cells share, by its path.
var sharedZnodes = map[string]func() []wire.Request{
	"/large": func() []wire.Request {
		return []wire.Request{{Op: wire.OpCreate, Path: "/large", Data: randomBytes(1_000_000), ACL: largeACL()}}
	},
	"/many": func() []wire.Request {
		return append([]wire.Request{wire.Create("/many", "", wire.Persistent)}, manyChildren(100, wire.Sequential)("/many")...)
	},
}

func largeACL() []wire.ACL {
	list := slices.Clone(wire.Open)
	for index := range 500 {
		list = append(list, wire.ACL{Perms: 1, Scheme: "digest", ID: wire.Digest(fmt.Sprint("user", index, ":password"))})
	}
	return list
}

// copies repeats a request. In its paths, ~ stands for the home, and # for the number of the copy.
func copies(count int, template wire.Request) znodeRequests {
	return func(home string) (requests []wire.Request) {
		for index := range count {
			request := template
			request.Path = strings.ReplaceAll(strings.ReplaceAll(request.Path, "~", home), "#", fmt.Sprint(index))
			requests = append(requests, request)
		}
		return requests
	}
}

// multis repeats a multi or multiRead of the operations.
func multis(count int, op wire.Op, operations znodeRequests) znodeRequests {
	return func(home string) []wire.Request {
		return copies(count, wire.Request{Op: op, Ops: operations(home)})(home)
	}
}

// manyChildren creates hundreds of znodes with long names.
func manyChildren(hundreds int, flags int32) znodeRequests {
	return multis(scaled(hundreds), wire.OpMulti, copies(100, wire.Create("~/"+strings.Repeat("c", 80), "", flags)))
}

// missingWatches sets watches on znodes that do not exist.
func missingWatches(op wire.Op, count, pathsEach int) znodeRequests {
	return func(home string) []wire.Request {
		requests := copies(count, wire.Request{Op: op})(home)
		for index := range requests {
			for number := range scaled(pathsEach) {
				requests[index].Watches[1] = append(requests[index].Watches[1], fmt.Sprint(home, "/", index, "-", number))
			}
		}
		return requests
	}
}

func pipelined(request wire.Request) znodeLoad { return znodeLoad{pipeline: copies(50, request)} }

func znodeReadKinds() kindTable {
	ofShared := func(op wire.Op, path string) znodeLoad {
		return znodeLoad{pipeline: copies(20, wire.Read(op, path)), data: path, size: reading(100)}
	}
	ofValue := func(op wire.Op) loadGenerator {
		return loadGenerator{ordinary: pipelined(wire.Watch(op, "~")), large: ofShared(op, "/large")}
	}
	ofChildren := func(op wire.Op) loadGenerator {
		return loadGenerator{ordinary: pipelined(wire.Watch(op, "~")), many: ofShared(op, "/many")}
	}
	multiRead := func(op wire.Op, path string) znodeLoad {
		return znodeLoad{pipeline: multis(5, wire.OpMultiRead, copies(3, wire.Read(op, path))), data: path, size: reading(100)}
	}
	ephemerals := wire.Read(wire.OpGetEphemerals, "/")

	return kindTable{
		"zookeeper/EXISTS":                  ofValue(wire.OpExists),
		"zookeeper/GET_DATA":                ofValue(wire.OpGetData),
		"zookeeper/GET_ACL":                 ofValue(wire.OpGetACL),
		"zookeeper/GET_CHILDREN":            ofChildren(wire.OpGetChildren),
		"zookeeper/GET_CHILDREN2":           ofChildren(wire.OpGetChildren2),
		"zookeeper/GET_ALL_CHILDREN_NUMBER": ofChildren(wire.OpCountChildren),
		"zookeeper/SYNC":                    {ordinary: pipelined(wire.Read(wire.OpSync, "~"))},
		"zookeeper/MULTI_READ": {
			ordinary: znodeLoad{pipeline: multis(20, wire.OpMultiRead, copies(5, wire.Read(wire.OpGetData, "~")))},
			large:    multiRead(wire.OpGetData, "/large"),
			many:     multiRead(wire.OpGetChildren, "/many"),
		},
		"zookeeper/GET_EPHEMERALS": {
			ordinary: pipelined(ephemerals),
			many:     znodeLoad{first: manyChildren(20, wire.EphemeralSequential), pipeline: copies(100, ephemerals), size: reading(5)},
		},
	}
}

func znodeWriteKinds() kindTable {
	value := randomBytes(1_000_000)
	writes := func(request wire.Request) loadGenerator {
		ordinary := pipelined(request)
		request.Data = value
		return loadGenerator{ordinary: ordinary, large: znodeLoad{pipeline: copies(1, request), size: times(*memoryMiB)}}
	}
	creates := func(op wire.Op, flags int32) loadGenerator {
		return writes(wire.Request{Op: op, Path: "~/n", ACL: wire.Open, Flags: flags, TTL: 1000})
	}
	setACL := func(list []wire.ACL) wire.Request {
		return wire.Request{Op: wire.OpSetACL, Path: "~", ACL: list, Version: wire.AnyVersion}
	}
	checks := func(path string) znodeRequests {
		return multis(5, wire.OpMulti, copies(20, wire.Request{Op: wire.OpCheck, Path: path, Version: wire.AnyVersion}))
	}
	container := wire.Request{Op: wire.OpCreateContainer, Path: "~/#", ACL: wire.Open, Flags: wire.Container}
	blobs := scaled(valuesOverMemory())
	createBlobs := func(flags int32) znodeRequests {
		return copies(blobs, wire.Create("~/#", string(make([]byte, 100_000)), flags))
	}
	closeSession := copies(1, wire.Request{Op: wire.OpClose})
	records := scaled(largeRecordCount)
	onRecords := func(pipeline znodeRequests) znodeLoad {
		return znodeLoad{first: copies(records, wire.Create("~/#", string(value), wire.Persistent)), pipeline: pipeline, size: onceSpoiling}
	}
	checkEach := func(home string) (requests []wire.Request) {
		for _, check := range copies(records, wire.Request{Op: wire.OpCheck, Path: "~/#"})(home) {
			requests = append(requests, wire.Multi(check))
		}
		return requests
	}

	return kindTable{
		"zookeeper/CREATE":           creates(wire.OpCreate, wire.Sequential),
		"zookeeper/CREATE2":          creates(wire.OpCreate2, wire.EphemeralSequential),
		"zookeeper/CREATE_TTL":       creates(wire.OpCreateTTL, wire.SequentialWithTTL),
		"zookeeper/CREATE_CONTAINER": {ordinary: znodeLoad{first: copies(0, container), pipeline: copies(50, container)}},
		"zookeeper/SET_DATA":         writes(wire.SetData("~", "value")),
		"zookeeper/SET_DATA,shrink":  {records: onRecords(copies(records, wire.SetData("~/#", "v")))},
		"zookeeper/CHECK,each":       {records: onRecords(checkEach)},
		"zookeeper/SET_ACL":          {ordinary: pipelined(setACL(wire.Open)), large: znodeLoad{pipeline: copies(10, setACL(largeACL()))}},
		"zookeeper/CHECK":            {ordinary: znodeLoad{pipeline: checks("~")}, large: znodeLoad{pipeline: checks("/large"), data: "/large"}},
		"zookeeper/DELETE": {
			ordinary: znodeLoad{first: copies(30, wire.Create("~/#", "", wire.Persistent)), pipeline: copies(30, wire.Delete("~/#"))},
			records:  onRecords(copies(records, wire.Delete("~/#"))),
		},
		"zookeeper/MULTI": {
			ordinary: znodeLoad{pipeline: multis(20, wire.OpMulti, copies(2, wire.SetData("~", "value")))},
			many:     znodeLoad{pipeline: multis(1, wire.OpMulti, copies(2000, wire.Create("~/n", "", wire.Sequential)))},
			large: znodeLoad{
				first: createBlobs(wire.Persistent), pipeline: multis(1, wire.OpMulti, copies(blobs, wire.Delete("~/#"))),
				size: onceSpoiling.with(heavyRequest{multiZnodes: valuesOverMemory()}),
			},
		},
		"zookeeper/CLOSE": {
			ordinary: znodeLoad{pipeline: closeSession, size: times(1000)},
			large:    znodeLoad{first: createBlobs(wire.Ephemeral), pipeline: closeSession, size: endingOverMemory()},
			many:     znodeLoad{first: manyChildren(50, wire.EphemeralSequential), pipeline: closeSession, size: once},
			ending:   znodeLoad{first: manyChildren(10, wire.EphemeralSequential), pipeline: closeSession, size: allSpoiling(100)},
		},
	}
}

func zooKeeperSessionKinds() kindTable {
	const anyWatch = 3
	addWatch := wire.Request{Op: wire.OpAddWatch, Path: "~/#", Mode: wire.RecursiveWatch}
	ofWatches := func(op wire.Op) loadGenerator {
		request := wire.Request{Op: op, Path: "~/#", Mode: anyWatch}
		return loadGenerator{ordinary: znodeLoad{first: copies(50, addWatch), pipeline: copies(50, request)}}
	}
	// The leak has 999,999 watches, one less than a member's upper limit.
	setWatches := func(op wire.Op) loadGenerator {
		return loadGenerator{
			ordinary: znodeLoad{pipeline: missingWatches(op, 5, 100)},
			many:     znodeLoad{pipeline: missingWatches(op, 27, 37_037), size: once},
		}
	}
	ping := wire.Request{Op: wire.OpPing}
	longWatch := addWatch
	longWatch.Path += strings.Repeat("p", 10_000)

	kinds := kindTable{
		"zookeeper/CONNECT":        {ordinary: znodeLoad{pipeline: copies(1, ping), size: times(1000)}},
		"zookeeper/CONNECT,leak":   {ordinary: znodeLoad{pipeline: copies(1, ping), size: connectionLeak}},
		"zookeeper/PING":           {ordinary: pipelined(ping)},
		"zookeeper/AUTH":           {ordinary: pipelined(wire.Login("user:password"))},
		"zookeeper/SASL":           {ordinary: znodeLoad{pipeline: copies(1, wire.Request{Op: wire.OpSASL, Data: []byte{}})}},
		"zookeeper/WHO_AM_I":       {ordinary: pipelined(wire.Request{Op: wire.OpWhoAmI})},
		"zookeeper/ADD_WATCH":      {ordinary: pipelined(addWatch), large: znodeLoad{pipeline: copies(1000, longWatch)}},
		"zookeeper/CHECK_WATCHES":  ofWatches(wire.OpCheckWatches),
		"zookeeper/REMOVE_WATCHES": ofWatches(wire.OpRemoveWatches),
		"zookeeper/SET_WATCHES":    setWatches(wire.OpSetWatches),
		"zookeeper/SET_WATCHES2":   setWatches(wire.OpSetWatches2),
		"zookeeper/RECONFIG":       {leftOut: "Oarlock always refuses it"},
		"zookeeper/ERROR":          {leftOut: "only replies have this opcode"},
	}
	for word := range strings.FieldsSeq("ruok envi isro srvr stat cons conf dump wchs wchc mntr") {
		kinds["four-letter/"+word] = loadGenerator{ordinary: fourLetterLoad(word)}
	}
	return kinds
}
