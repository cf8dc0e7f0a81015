module quorate/bench/gorums

go 1.27

require (
	github.com/relab/gorums v0.11.0
	google.golang.org/grpc v1.78.0
	google.golang.org/protobuf v1.36.11
	quorate/bench/load v0.0.0
)

require (
	go.uber.org/goleak v1.3.0 // indirect
	golang.org/x/net v0.48.0 // indirect
	golang.org/x/sync v0.19.0 // indirect
	golang.org/x/sys v0.39.0 // indirect
	golang.org/x/text v0.32.0 // indirect
	google.golang.org/genproto/googleapis/rpc v0.0.0-20251222181119-0a764e51fe1b // indirect
)

replace quorate/bench/load => ../load
