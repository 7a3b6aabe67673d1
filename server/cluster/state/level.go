package state

import "fmt"

// The feature level of a cluster says what its replicated formats may hold. An administrator raises it when every node
// runs a program that knows the new level; it never falls. Until then nodes write the formats that the previous version
// reads, so that nodes of two versions work side by side.
//
//	1  encodings 1 and 2
//	2  encoding 3: replicas that are added, removed and moved; modes of nodes;
//	   settings; preferred owners; promotion by force; snapshots
//	3  encoding 4: the rate of resyncs
//	4  encoding 5: a management address of its own for a node; the write policy
//	   mirrored-ram
//	5  pools with groups of cold blocks (root version 5)
//	6  encoding 6: strict reads; a setting for the replicas of lost nodes; volumes that
//	   are made while a node is away, or with one replica on purpose; nodes that were
//	   declared lost; LUNs in turn. Resyncs that copy lost blocks (Y8)
//	7  encoding 7: the record of a volume has an operation up to which it is durable (Keep)
//	8  encoding 8: volumes for which room is kept; administrators are admitted by a list, and changes name
//	   who asked for them; join tokens are withdrawn; a witness has no portals; hosts are changed in place;
//	   every data node serves the hosts of every volume, with a copy of it or without
//	9  encoding 9: the keys of the cluster are replaced while it serves; users and access tokens
//	10 encoding 10: alerts; deleted volumes can be restored; snapshots can be locked
//	11 encoding 11: volumes that are being filled; snapshots that are deleted by themselves; other clusters, and the
//	   volumes that are replicated there; backups; receivers of alerts are changed in place. Resyncs that send the
//	   blocks which a replica has missed (Y11)
//	12 pools in which copies of a map's leaf share their references (root version 6)
//	13 rare events outlast frequent ones, so the older events have gaps. Resyncs that send single blocks of
//	   snapshots (Y7)
//	14 logs of pools with records that clear chunks, and resyncs that use them (Y13)
//	15 pools that store small changes of pages as patches (root version 7)
//	16 pools that store their patches twice (root version 8)
//	17 pools whose roots amend the page directory (root version 9)
//	18 logs of pools with records that repeat clones, and resyncs that use them (Y17)
const (
	// FeatureLevel is the highest level that this program knows. A node refuses to
	// run in a cluster of a higher one.
	FeatureLevel = 18
	// levelReplicas is the level of everything in encoding 3.
	levelReplicas = 2
	// levelResync is the level of everything in encoding 4.
	levelResync = 3
	// levelNetworks is the level of everything in encoding 5.
	levelNetworks = 4
	// LevelGroups is the first level at which nodes write pools that programs of lower levels cannot open.
	LevelGroups = 5
	// LevelStrictReads is the level of everything in encoding 6.
	LevelStrictReads = 6
	// LevelLost is the first level at which resyncs copy lost blocks to other nodes (Y8).
	LevelLost = 6
	// LevelKept is the level of everything in encoding 7.
	LevelKept = 7
	// levelReserve is the level of everything in encoding 8.
	levelReserve = 8
	// LevelDoors is the first level at which nodes serve volumes of which they have no copy. Owners of lower levels do
	// not tell such nodes of reservations.
	LevelDoors = 8
	// LevelKeys is the level of everything in encoding 9.
	LevelKeys = 9
	// levelAlerts is the level of everything in encoding 10.
	levelAlerts = 10
	// levelTrash is the level of deleted volumes that can be restored, and of locked snapshots.
	levelTrash = 10
	// LevelFilling is the level of everything in encoding 11.
	LevelFilling = 11
	// LevelMissed is the first level at which resyncs send replicas the blocks that they missed (Y11).
	LevelMissed = 11
	// LevelFamilies is the first level at which nodes write pools of root version 6.
	LevelFamilies = 12
	// levelRareEvents is the first level at which the list of events has gaps. Older programs find an event by its
	// place.
	levelRareEvents = 13
	// LevelSparse is the first level at which resyncs send single blocks of snapshots (Y7).
	LevelSparse = 13
	// LevelHoles is the first level at which resyncs have holes cleared (Y13).
	LevelHoles = 14
	// LevelDoubles is the first level at which nodes write pools of root version 8.
	LevelDoubles = 16
	// LevelAmends is the first level at which nodes write pools of root version 9.
	LevelAmends = 17
	// LevelReclone is the first level at which resyncs have clones repeated (Y17).
	LevelReclone = 18
)

// levelAccounts is the level of SetAccount and RemoveAccount.
const levelAccounts = 9

// levelSetHost is the level of SetHost.
const levelSetHost = 8

// LevelTrust is the first level at which trust can be taken back: join tokens can be withdrawn, administrators are
// admitted by a list, commands name their caller, and a witness has no portals.
const LevelTrust = 8

// encodingOf is the newest encoding that all members of a cluster of this level know. A cluster of the first release
// has level 7; a state without a cluster has none.
func encodingOf(level uint32) byte {
	switch {
	case level >= LevelFilling:
		return 11
	case level >= levelAlerts:
		return 10
	case level >= LevelKeys:
		return 9
	case level >= levelReserve:
		return 8
	}
	return snapshotOldest
}

// TooLow is the text of the refusal of something that needs a higher feature level.
func TooLow(need, level uint32) string {
	return fmt.Sprintf("this needs feature level %d, and the cluster has level %d\n  when all nodes run this "+
		"version: twinsan upgrade plan", need, level)
}
