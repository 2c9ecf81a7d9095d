package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"time"

	"holdfast/cluster/meta"
)

var (
	// ErrDamaged reports a file that is truncated, modified or not a backup.
	ErrDamaged = errors.New("backup: the archive is damaged")
	// ErrFormat reports an archive or a state of a version that this build does not support.
	ErrFormat = errors.New("backup: the archive has an unsupported format")
)

// The archive is a standard tar file:
//
//	manifest.json
//	meta.snapshot     the state of the meta group
//	shard-N.snapshot  the state of each shard, in order
//	checksums.json    last, so that only a complete archive has it
//
// Headers, padding and JSON are canonical. The reader encodes them again and compares, so that
// every byte is checked.
const (
	formatVersion = 6 // development builds wrote lower versions
	manifestName  = "manifest.json"
	checksumsName = "checksums.json"

	blockBytes = 512
	endBytes   = 2 * blockBytes
	// maxJSONBytes bounds what a corrupt archive can make the reader allocate.
	maxJSONBytes = 1 << 20
	// maxMetaBytes is the largest snapshot of the meta group, plus room for its header.
	maxMetaBytes = meta.MaxSnapshotBytes + 1<<10
	// maxAncestors bounds the manifest, which gains an ancestor with every restore.
	maxAncestors = 64
)

// Manifest describes the cluster in an archive.
type Manifest struct {
	Format    int      `json:"format"`
	ClusterID string   `json:"cluster_id"` // in hex
	Ancestors []string `json:"ancestors"`  // see Config
	Epoch     uint16   `json:"epoch"`
	Level     uint16   `json:"level"`  // of the meta group
	Shards    int      `json:"shards"` // without the meta group
	// Node and Version identify the node and the build that made the backup.
	Node    string `json:"node"`
	Version string `json:"version"`
	// TakenAt is the start of the backup, in whole seconds and UTC.
	TakenAt time.Time `json:"taken_at"`
}

// File describes a file in an archive.
type File struct {
	Name string `json:"name"`
	// Index and Term identify the last log entry in a state. They are 0 for the manifest.
	Index  uint64 `json:"index"`
	Term   uint64 `json:"term"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

type checksums struct {
	Files []File `json:"files"`
	// SHA256 covers all preceding bytes of the archive, followed by the encoding of Files.
	SHA256 string `json:"sha256"`
}

func newChecksums(files []File, preceding hash.Hash) checksums {
	preceding.Write(encodeJSON(files))
	return checksums{files, hex.EncodeToString(preceding.Sum(nil))}
}

func newManifest(table *meta.Table, ancestors []string, node, version string, now time.Time) *Manifest {
	return &Manifest{
		Format: formatVersion, ClusterID: fmt.Sprintf("%x", table.ID), Ancestors: append([]string{}, ancestors...),
		Epoch: table.Epoch, Level: table.Level, Shards: len(table.Shards) - 1,
		Node: node, Version: version, TakenAt: now.UTC().Truncate(time.Second),
	}
}

func (m *Manifest) check() error {
	for _, id := range append([]string{m.ClusterID}, m.Ancestors...) {
		if raw, err := hex.DecodeString(id); err != nil || len(raw) != 16 {
			return damaged("%s: invalid cluster id %q", manifestName, id)
		}
	}
	switch {
	case m.Shards < 1 || m.Shards > meta.MaxShards:
		return damaged("%s: %d shards, want 1 to %d", manifestName, m.Shards, meta.MaxShards)
	case len(m.Ancestors) > maxAncestors:
		return damaged("%s: %d ancestors, want at most %d", manifestName, len(m.Ancestors), maxAncestors)
	case m.TakenAt != m.TakenAt.UTC().Truncate(time.Second):
		return damaged("%s: the time %v is not a whole second in UTC", manifestName, m.TakenAt)
	}
	return nil
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

func encodeJSON(v any) []byte {
	b, _ := json.MarshalIndent(v, "", "  ") // cannot fail for the types in this file
	return append(b, '\n')
}

func stateName(group uint32) string {
	if group == 0 {
		return "meta.snapshot"
	}
	return fmt.Sprintf("shard-%d.snapshot", group)
}

func tarHeader(name string, size int64, at time.Time) []byte {
	var block bytes.Buffer
	// The GNU format fits any size and time into one block, so this cannot fail.
	_ = tar.NewWriter(&block).WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600, ModTime: at, Format: tar.FormatGNU,
	})
	return block.Bytes()
}

func padding(size int64) []byte { return make([]byte, -size&(blockBytes-1)) }

// writer writes an archive. The first write error is returned by all later calls.
type writer struct {
	to    io.Writer
	at    time.Time
	sum   hash.Hash // of all bytes so far
	files []File
	err   error
}

func newWriter(to io.Writer, m *Manifest) *writer {
	w := &writer{to: to, at: m.TakenAt, sum: sha256.New()}
	w.jsonFile(manifestName, m)
	return w
}

// Write appends raw bytes to the archive.
func (w *writer) Write(p []byte) (n int, _ error) {
	if w.err == nil {
		n, w.err = w.to.Write(p)
		w.sum.Write(p)
	}
	return n, w.err
}

// file writes a file whose content must have f.Bytes bytes.
func (w *writer) file(f File, content io.WriterTo) error {
	_, _ = w.Write(tarHeader(f.Name, f.Bytes, w.at))
	sum := sha256.New()
	if n, err := content.WriteTo(io.MultiWriter(w, sum)); err != nil || n != f.Bytes {
		return cmp.Or(err, fmt.Errorf("%w: %s has %d bytes, expected %d", ErrInterrupted, f.Name, n, f.Bytes))
	}
	f.SHA256 = hex.EncodeToString(sum.Sum(nil))
	w.files = append(w.files, f)
	_, err := w.Write(padding(f.Bytes))
	return err
}

func (w *writer) jsonFile(name string, v any) {
	b := encodeJSON(v)
	w.err = w.file(File{Name: name, Bytes: int64(len(b))}, bytes.NewReader(b))
}

func (w *writer) close() error {
	w.jsonFile(checksumsName, newChecksums(w.files, w.sum))
	_, err := w.Write(make([]byte, endBytes))
	return err
}

// reader reads an archive in one pass. The content is trustworthy only after close succeeds.
type reader struct {
	from     *bufio.Reader
	sum      hash.Hash // of all bytes so far
	manifest Manifest
	files    []File
	err      error // sticky
}

func newReader(from io.Reader) (*reader, error) {
	r := &reader{from: bufio.NewReaderSize(from, 1<<16), sum: sha256.New()}
	// A tar file starts with the name of its first member. Other errors surface when it is read.
	start, _ := r.from.Peek(len(manifestName))
	if !bytes.HasPrefix([]byte(manifestName), start) {
		return r, damaged("it does not start like a backup; decompress it first, or check that " +
			"'holdfast cluster backup' wrote it")
	}
	return r, r.file(manifestName, maxJSONBytes, r.readManifest)
}

func (r *reader) readManifest(from io.Reader) error {
	b, _ := io.ReadAll(from) // file reports read errors
	var version struct{ Format int }
	switch err := json.Unmarshal(b, &version); {
	case err != nil: // decodeJSON reports the damage
	case version.Format > 0 && version.Format < formatVersion:
		return fmt.Errorf("%w: a development build wrote it: restore it with that build", ErrFormat)
	case version.Format != formatVersion:
		return fmt.Errorf("%w: %d, this build supports %d", ErrFormat, version.Format, formatVersion)
	}
	if err := decodeJSON(bytes.NewReader(b), &r.manifest); err != nil {
		return err
	}
	return r.manifest.check()
}

func decodeJSON(from io.Reader, v any) error {
	b, err := io.ReadAll(from)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return damaged("invalid JSON: %w", err)
	}
	if !bytes.Equal(encodeJSON(v), b) {
		return damaged("not canonical JSON")
	}
	return nil
}

// Read reads raw bytes that the archive must have, so it reports the end of the input as damage.
func (r *reader) Read(p []byte) (n int, _ error) {
	if r.err == nil {
		n, r.err = io.ReadFull(r.from, p)
		r.sum.Write(p[:n])
		if r.err == io.EOF || r.err == io.ErrUnexpectedEOF {
			r.err = damaged("it is truncated")
		}
	}
	return n, r.err
}

func (r *reader) expectZeros(n int) error {
	got := make([]byte, n)
	if _, err := r.Read(got); err != nil || bytes.Equal(got, make([]byte, n)) {
		return err
	}
	return damaged("the padding is not zero")
}

// file passes the next file to use, and skips the bytes that use does not read.
func (r *reader) file(name string, maxBytes int64, use func(io.Reader) error) error {
	block := make([]byte, blockBytes)
	if _, err := r.Read(block); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	h, err := tar.NewReader(bytes.NewReader(block)).Next()
	switch {
	case err != nil:
		return damaged("the header of %s is missing", name)
	case h.Name != name:
		return damaged("found %q instead of %s", h.Name, name)
	case h.Size < 0 || h.Size > maxBytes:
		return damaged("%s has %d bytes, want at most %d", name, h.Size, maxBytes)
	}
	sum := sha256.New()
	content := io.TeeReader(io.LimitReader(r, h.Size), sum)
	useErr := use(content)
	_, readErr := io.Copy(io.Discard, content)
	if err := cmp.Or(readErr, useErr); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	// This check comes last because the manifest's own header depends on the manifest.
	if !bytes.Equal(block, tarHeader(name, h.Size, r.manifest.TakenAt)) {
		return damaged("the header of %s was modified", name)
	}
	r.files = append(r.files, File{Name: name, Bytes: h.Size, SHA256: hex.EncodeToString(sum.Sum(nil))})
	return r.expectZeros(len(padding(h.Size)))
}

// readStates passes each group's state to use, then checks the rest of the archive.
func (r *reader) readStates(use func(group uint32, state io.Reader) error) ([]File, error) {
	maxBytes := int64(maxMetaBytes)
	for group := range uint32(r.manifest.Shards + 1) {
		if err := r.file(stateName(group), maxBytes, func(state io.Reader) error { return use(group, state) }); err != nil {
			return nil, err
		}
		maxBytes = math.MaxInt64
	}
	return r.close()
}

func (r *reader) close() ([]File, error) {
	files := r.files
	sum := r.sum
	r.sum = sha256.New()
	var c checksums
	if err := r.file(checksumsName, maxJSONBytes, func(from io.Reader) error { return decodeJSON(from, &c) }); err != nil {
		return nil, err
	}
	if len(c.Files) != len(files) {
		return nil, damaged("%d files but %d checksums", len(files), len(c.Files))
	}
	for i, f := range c.Files {
		f.Index = 0
		f.Term = 0
		if f != files[i] {
			return nil, damaged("wrong checksum of %s", files[i].Name)
		}
	}
	if newChecksums(c.Files, sum).SHA256 != c.SHA256 {
		return nil, damaged("wrong checksum")
	}
	if err := r.expectZeros(endBytes); err != nil {
		return nil, err
	}
	if _, err := r.from.ReadByte(); err != io.EOF {
		return nil, cmp.Or(err, damaged("data after the end"))
	}
	return c.Files, nil
}
