// Package rest serves the API as REST: JSON at /api/v1, described by openapi.json. Where each call stands is said in
// api/v1/rest.yaml; "make gen" makes the rest of this package from it and from the same .proto files as gRPC.
//
// The type to know is [New]'s handler. A request becomes a call over the connection that it was given, in the name of
// the visitor of the request, so rights, logs and limits are those of gRPC. Errors are [v1.Error] (error.go); a stream
// of gRPC comes as server-sent events, or as lines of JSON (stream.go).
package rest

import (
	"context"
	_ "embed"
	"net/http"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	v1 "github.com/twinsan/twinsan/api/v1"
)

// Description is the OpenAPI document of the API.
//
//go:embed openapi.swagger.json
var Description []byte

// New answers everything below /api/ by calls over conn. It refuses changes that the page of another site has a browser
// send: the browser may add the certificate of an administrator.
func New(conn grpc.ClientConnInterface) http.Handler {
	plain := &runtime.JSONPb{
		MarshalOptions: protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true},
	}
	none := func(string) (string, bool) { return "", false }
	gateway := runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, &lines{plain}),
		runtime.WithMarshalerOption(eventStream, &events{plain}),
		runtime.SetQueryParameterParser(&strictQuery{}),
		runtime.WithIncomingHeaderMatcher(none),
		runtime.WithOutgoingHeaderMatcher(datedHeader),
		runtime.WithOutgoingTrailerMatcher(none),
		runtime.WithForwardResponseOption(datedLine),
		runtime.WithErrorHandler(writeError),
		runtime.WithStreamErrorHandler(streamFailed),
		runtime.WithRoutingErrorHandler(writeRoutingError),
		runtime.WithDisableChunkedEncoding(), // net/http does it where it must be
		runtime.WithDisableHTTPMethodOverride(),
	)
	register(gateway, strictConn{conn})

	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/openapi.json", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(Description) // the client has gone
	})
	mux.Handle("GET /api/v1/operations/{id}", watchable(gateway, v1.NewOperationsClient(conn)))
	mux.Handle("/", resuming(placed(answering(gateway))))
	protection := http.NewCrossOriginProtection()
	protection.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		write(w, http.StatusForbidden, &v1.Error{Kind: kinds[codes.PermissionDenied],
			Message: "a page of another site may change nothing here",
			Next:    []string{"send the request from a program, or use the console of this node"}})
	}))
	return protection.Handler(mux)
}

// register adds the calls of all services.
func register(gateway *runtime.ServeMux, conn grpc.ClientConnInterface) {
	ctx := context.Background() // of connections that these functions do not make
	for _, err := range []error{
		RegisterAccountsHandlerClient(ctx, gateway, v1.NewAccountsClient(conn)),
		RegisterAlertsHandlerClient(ctx, gateway, v1.NewAlertsClient(conn)),
		RegisterBackupsHandlerClient(ctx, gateway, v1.NewBackupsClient(conn)),
		RegisterRemotesHandlerClient(ctx, gateway, v1.NewRemotesClient(conn)),
		RegisterClusterHandlerClient(ctx, gateway, v1.NewClusterClient(conn)),
		RegisterDevicesHandlerClient(ctx, gateway, v1.NewDevicesClient(conn)),
		RegisterHostsHandlerClient(ctx, gateway, v1.NewHostsClient(conn)),
		RegisterMaintenanceHandlerClient(ctx, gateway, v1.NewMaintenanceClient(conn)),
		RegisterNodesHandlerClient(ctx, gateway, v1.NewNodesClient(conn)),
		RegisterOperationsHandlerClient(ctx, gateway, v1.NewOperationsClient(conn)),
		RegisterReplicasHandlerClient(ctx, gateway, v1.NewReplicasClient(conn)),
		RegisterSessionsHandlerClient(ctx, gateway, v1.NewSessionsClient(conn)),
		RegisterSnapshotsHandlerClient(ctx, gateway, v1.NewSnapshotsClient(conn)),
		RegisterTransfersHandlerClient(ctx, gateway, v1.NewTransfersClient(conn)),
		RegisterVolumesHandlerClient(ctx, gateway, v1.NewVolumesClient(conn)),
	} {
		if err != nil {
			panic("rest: a place of api/v1/rest.yaml: " + err.Error())
		}
	}
}

// datedHeader passes on why an answer may be old.
func datedHeader(key string) (string, bool) {
	return dated, strings.EqualFold(key, "twinsan-dated-bin")
}

// dated is the header that says why an answer may be old.
const dated = "Twinsan-Dated"

// datedLine makes one line of the header: HTTP/2 leaves headers with a line break out.
func datedLine(_ context.Context, w http.ResponseWriter, _ proto.Message) error {
	if why := w.Header().Get(dated); why != "" {
		w.Header().Set(dated, strings.ReplaceAll(why, "\n  ", "; "))
	}
	return nil
}
