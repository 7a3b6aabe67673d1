package api

import (
	"cmp"
	"context"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/twinsan/twinsan/server"
)

// onBehalfKey is the header in which a node that passes a call on names the original caller. Only data nodes are
// believed.
const onBehalfKey = "twinsan-on-behalf-of"

// passCaller tells another node on whose behalf this one calls.
func passCaller(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption) error {
	if who := server.CallerOf(ctx); who != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, onBehalfKey, who)
	}
	return invoke(ctx, method, request, reply, conn, options...)
}

// from adds to a caller the address of its connection and, for a data node, the caller on whose behalf it calls.
func (c caller) from(ctx context.Context) caller {
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		c.address, _, _ = net.SplitHostPort(p.Addr.String()) // a unix socket has none
	}
	if !c.node || !c.admin {
		return c
	}
	if who := metadata.ValueFromIncomingContext(ctx, onBehalfKey); len(who) > 0 && who[0] != "" {
		c.name = printable(who[0]) + " through " + c.name
	}
	return c
}

type callerKey struct{}

// callerIn returns the caller of a unary call. For a stream it returns a caller without any rights.
func callerIn(ctx context.Context) caller {
	who, _ := ctx.Value(callerKey{}).(caller)
	return who
}

// addressOf returns where a call came from.
func addressOf(ctx context.Context) string { return cmp.Or(callerIn(ctx).address, "this machine") }

// String returns the caller as events show it.
func (c caller) String() string {
	if c.address == "" {
		return c.name
	}
	return c.name + " from " + c.address
}

// printable makes a text one short line without control characters.
func printable(s string) string {
	s = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == 0xfffd {
			return -1
		}
		return r
	}, s)
	return strings.ToValidUTF8(s[:min(len(s), 200)], "")
}

// objectOf describes a request in one line: its fields without secrets.
func objectOf(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return ""
	}
	return printable(strings.Join(describe(m.ProtoReflect()), " "))
}

func describe(m protoreflect.Message) []string {
	var out []string
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		name := string(f.Name())
		if !m.Has(f) || f.Kind() == protoreflect.BytesKind || secret(name) || f.IsMap() {
			continue
		}
		value := func(v protoreflect.Value) string {
			switch f.Kind() {
			case protoreflect.MessageKind:
				if d, ok := v.Message().Interface().(*durationpb.Duration); ok {
					return d.AsDuration().Round(time.Millisecond).String()
				}
				return "(" + strings.Join(describe(v.Message()), " ") + ")"
			case protoreflect.EnumKind:
				if e := f.Enum().Values().ByNumber(v.Enum()); e != nil {
					return string(e.Name())
				}
			}
			return v.String()
		}
		if !f.IsList() {
			out = append(out, name+"="+value(m.Get(f)))
			continue
		}
		var items []string
		for j := range m.Get(f).List().Len() {
			items = append(items, value(m.Get(f).List().Get(j)))
		}
		out = append(out, name+"="+strings.Join(items, ","))
	}
	return out
}

// secret returns whether a field of a request must not be logged. Secrets are of type bytes, or their names say so.
func secret(name string) bool {
	return strings.Contains(name, "secret") || strings.Contains(name, "token") || name == "request_id"
}
