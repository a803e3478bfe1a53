// Package main wraps etcd's Raft core (RawNode) in a flat buffer interface, built as a WebAssembly reactor.
// It has no I/O, timers or clock. Its host is ../core.ts.
//
// Calling convention: numbers are float64 (safe integers) or uint32. The host writes byte strings to the address
// that `input` or `fresh` returned. Results are valid at `output` until the next call. Calls that can fail
// return an error code, or 0 on success. `failure` returns the message of the last error.
package main

import (
	"encoding/binary"
	"errors"
	"math"
	"runtime"
	"runtime/debug"
	"unsafe"

	raft "go.etcd.io/raft/v3"
)

// Error codes, in the same order as in ../layout.ts.
const (
	okay uint32 = iota
	proposalDropped
	stepLocalMessage
	stepPeerNotFound
	compacted
	unavailable
	snapshotOutOfDate
	badMessage
	badConfig
)

// maxSafe is the largest integer that a JavaScript number represents exactly.
const maxSafe = 1<<53 - 1

// bufferKeptBytes is the maximum size of a buffer that is kept for reuse.
const bufferKeptBytes = 4 << 20

// A group is one RawNode with its storage and the Ready that the host is processing.
type group struct {
	id    uint64
	rn    *raft.RawNode
	store *storage
	log   *journal
	rd    raft.Ready
	busy  bool // true from `ready` until `advance`
}

var (
	groups   = []*group{nil} // indexed by handle; handles are never reused
	in       []byte          // reused for messages and options
	proposal []byte          // owned by the log after `propose`, so never reused
	out      = make([]byte, 0, 64<<10)
	numbers  [16]float64 // fixed-size results: status and memory statistics
	reason   string
)

func main() {}

func at(h uint32) *group {
	g := groups[h]
	if g == nil {
		panic("no such group")
	}
	return g
}

func address(b []byte) uint32 {
	return uint32(uintptr(unsafe.Pointer(unsafe.SliceData(b))))
}

// input returns a buffer of n bytes that the next call will read.
//
//go:wasmexport input
func input(n uint32) uint32 {
	if uint32(cap(in)) < n || cap(in) > bufferKeptBytes && n <= bufferKeptBytes {
		in = make([]byte, n, n+n/2)
	}
	in = in[:n]
	return address(in)
}

// fresh allocates an 8-byte-aligned buffer for a proposal of n bytes. The log takes it over without a copy.
//
//go:wasmexport fresh
func fresh(n uint32) uint32 {
	proposal = aligned(int(n))
	return address(proposal)
}

func aligned(n int) []byte {
	return make([]byte, n, (n+15)&^7)[:n:n]
}

//go:wasmexport output
func output() uint32 { return address(out[:cap(out)]) }

//go:wasmexport output_numbers
func outputNumbers() uint32 { return uint32(uintptr(unsafe.Pointer(&numbers[0]))) }

// failure writes the message of the last error to the output and returns its length.
//
//go:wasmexport failure
func failure() uint32 {
	out = append(out[:0], reason...)
	return uint32(len(out))
}

// refuse records an error message for `failure`.
func refuse(code uint32, why string) uint32 {
	reason = why
	return code
}

// code maps a library error to its error code. It panics on an undocumented error, which is a bug.
func code(err error) uint32 {
	switch {
	case err == nil:
		return okay
	case errors.Is(err, raft.ErrProposalDropped):
		return refuse(proposalDropped, err.Error())
	case errors.Is(err, raft.ErrStepLocalMsg):
		return refuse(stepLocalMessage, err.Error())
	case errors.Is(err, raft.ErrStepPeerNotFound):
		return refuse(stepPeerNotFound, err.Error())
	case errors.Is(err, raft.ErrCompacted):
		return refuse(compacted, err.Error())
	case errors.Is(err, raft.ErrUnavailable):
		return refuse(unavailable, err.Error())
	case errors.Is(err, raft.ErrSnapOutOfDate):
		return refuse(snapshotOutOfDate, err.Error())
	}
	panic(err)
}

// collect_by configures the garbage collector. With a negative percent, only the memory limit triggers it.
//
//go:wasmexport collect_by
func collectBy(percent int32, limitBytes float64) {
	debug.SetGCPercent(int(percent))
	if limitBytes > 0 {
		debug.SetMemoryLimit(int64(limitBytes))
	}
}

//go:wasmexport memory_stats
func memoryStats() {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	numbers = [16]float64{float64(m.HeapAlloc), float64(m.HeapSys), float64(m.HeapInuse), float64(m.NumGC),
		float64(m.PauseTotalNs), float64(m.TotalAlloc)}
}

func putNumber(b []byte, v float64) []byte {
	return binary.LittleEndian.AppendUint64(b, math.Float64bits(v))
}

func putWord(b []byte, v uint32) []byte { return binary.LittleEndian.AppendUint32(b, v) }

// pad appends padding up to the next multiple of 8 bytes.
func pad(b []byte) []byte {
	for len(b)&7 != 0 {
		b = append(b, 0)
	}
	return b
}

// A reader decodes the host's input. The host is trusted, so a short buffer is a bug.
type reader struct{ b []byte }

func (r *reader) number() float64 {
	v := math.Float64frombits(binary.LittleEndian.Uint64(r.b))
	r.b = r.b[8:]
	return v
}

func (r *reader) integer() uint64 { return uint64(r.number()) }

func (r *reader) integers(n uint64) []uint64 {
	v := make([]uint64, n)
	for i := range v {
		v[i] = r.integer()
	}
	return v
}

// bytes reads a length-prefixed byte string, padded to 8 bytes, and returns a copy.
func (r *reader) bytes() []byte {
	n := int(r.number())
	b := aligned(n)
	copy(b, r.b[:n])
	r.b = r.b[(n+7)&^7:]
	return b
}
