// Package transfer moves the content of volumes between a node and programs that are no initiators: exports, imports
// and backups.
//
// A Source reads ranges of a snapshot side by side. A Writer fills a volume with several writes under way, and says
// up to which offset everything is on stable storage, so that an interrupted import can go on there. Neither holds more
// than some MiB. Both give way to hosts: while hosts work they move little at a time, and rest after it ([Hosts]).
package transfer
