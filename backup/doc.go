// Package backup keeps backups of volumes at a target that is not trusted: a directory, an NFS mount or a bucket.
//
// A [Store] holds objects. A [Repository] is the backups in it, a [Writer] makes one. Each backup is complete by
// itself, though only changed blocks travel: its map leads from every block of the volume to a place in a pack, and
// packs are shared by all backups. docs/backup-format.md has the bytes.
//
// The way of a block: Writer.Data finds out by its fingerprint whether it is stored already (known.go); if not, it
// joins a segment of 1 MiB, which is compressed and sealed (packer.go) and travels in a pack of 32 segments. The map is
// cut into sections of 128 MiB. A backup adds a layer to each section that has changed (section.go); sections without
// changes are shared. Commit writes the manifest, and with it the backup exists.
//
// Calls run down through the files, so read them in this order:
//
//	writer, known                  a backup is made; blocks that are there already
//	content, read                  a backup is read
//	prune, rivals, tidy, survey    space is freed
//	verify, usage, packer          damaged packs; the packs that backups need; new packs
//	lost, takeover, reserve        backups that are missing; a run that another node goes on with; restores
//	list, avoid, run               which backups exist, which packs no run may use, which runs are under way
//	fetch, manifest                objects that are read and opened
//	directory, bucket              the stores
//	repository                     what all of these work on
//	keep, backup                   which backups a schedule keeps; what describes one
//	samples, section, packs, key   the pieces of the format; encryption
//	pack, lru, store               a pack; what stays in memory; what a store has to do
//
// The target sees sizes and times of objects and nothing else. Every sealed text is bound to the name of its object and
// its place there.
package backup
