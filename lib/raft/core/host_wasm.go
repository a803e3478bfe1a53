package main

// hostReadEntries writes entries [from, to) in the format of readEntries. It returns the bytes written, 0 if the
// host lacks the entries, or the negated required size if the buffer is too small. The caller then retries.
//
//go:wasmimport skep read_entries
func hostReadEntries(handle uint32, from, to, maxBytes float64, buffer, size uint32) int32

func init() { askHost = hostReadEntries }
