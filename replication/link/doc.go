// Package link connects two nodes: one connection that carries frames of package wire. It knows no
// volume. Its user queues frames, calls methods of the other node, and handles each frame that comes.
//
// Each node opens a link to every other node, so two links join each pair. A node sends its requests on
// the link that it has opened, and gets the answers on the same one.
//
// Link is the connection, Pending a call under way. Long data is not copied into the buffers of a link:
// it is sent from where it is (QueueWith, CallBulk), and received into a Body. Frames whose age counts
// overtake the others (QueueExpress), and long ones wait outside a full queue (AfterBacklog). Records wraps
// the socket below TLS, so that a link knows whether more data has come.
package link
