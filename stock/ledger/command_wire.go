// This file frames commands and queries for the log and for other nodes. Each is the msgpack array
// [kind, fields...], and each type lists its own fields.

package ledger

import (
	"fmt"
	"math"
	"sync"

	"holdfast/stock"
)

// codeKind encodes or decodes the start of a message with the given number of fields.
func codeKind(c *stock.Codec, k Kind, fields byte) { c.Tag(byte(k), fields) }

// codeKeyed is like codeKind, and also encodes or decodes the Meta that precedes the fields.
func codeKeyed(c *stock.Codec, k Kind, m *Meta, fields byte) {
	codeKind(c, k, 4+fields)
	c.Text(&m.Caller, stock.MaxNameBytes)
	c.Text(&m.Key, stock.MaxKeyBytes)
	c.Time(&m.Deadline)
	c.Bool(&m.Retry)
}

// codeByReflection encodes or decodes a command as [kind, [struct fields...]]. It is for rare
// commands, where speed does not matter. The caller checks the limits of the fields, except those
// of Meta.
func codeByReflection(c *stock.Codec, command Command) {
	codeKind(c, command.Kind(), 1)
	c.Reflected(command)
	if m := command.Head(); m != nil {
		c.Check(len(m.Caller) <= stock.MaxNameBytes, "caller too long")
		c.Check(len(m.Key) <= stock.MaxKeyBytes, "key too long")
	}
}

// placesPerSlab is the number of decoded orders in one allocation. They share a lifetime, and a
// larger slab would save little more.
const placesPerSlab = 32

// requestDecoder decodes the requests of one list.
type requestDecoder struct {
	// places holds orders that are allocated but not yet decoded.
	places []Place
}

// next decodes the next command or query, or returns nil after an error. left counts the
// requests that remain to be decoded, including this one.
func (d *requestDecoder) next(c *stock.Codec, left int) Request {
	kind := c.PeekTag()
	if kind > math.MaxUint8 || kinds[kind].Name == "" {
		c.Stop(fmt.Errorf("%w: kind %d", stock.ErrUnknownCommand, kind))
		return nil
	}
	r := d.allocate(Kind(kind), left)
	r.fields(c)
	return r
}

func (d *requestDecoder) allocate(k Kind, left int) Request {
	if k != KindPlace {
		return kinds[k].New()
	}
	if len(d.places) == 0 {
		d.places = make([]Place, min(left, placesPerSlab))
	}
	order := &d.places[0]
	d.places = d.places[1:]
	return order
}

// CodeRequests encodes or decodes the elements of a list of requests between nodes. It rejects the
// leader's own commands, which no other node may cause.
func CodeRequests(c *stock.Codec, list []Request) {
	var decoder requestDecoder
	for i := 0; i < len(list) && c.Err() == nil; i++ {
		if c.Decoding() {
			list[i] = decoder.next(c, len(list)-i)
		} else {
			list[i].fields(c)
		}
		if c.Err() == nil && TraitsOf(list[i]).Class == Leader {
			c.Stop(fmt.Errorf("%w: %v is not a request", stock.ErrUnknownCommand, list[i].Kind()))
		}
	}
}

// encoders saves an allocation for each forwarded request.
var encoders = sync.Pool{New: func() any { return new(stock.Codec) }}

// AppendRequest appends one element of a list of requests. On error it returns b unchanged.
func AppendRequest(b []byte, r Request) ([]byte, error) {
	c := encoders.Get().(*stock.Codec)
	c.SetBytes(b)
	r.fields(c)
	out := c.Bytes()
	err := c.Err()
	*c = stock.Codec{}
	encoders.Put(c)
	if err != nil {
		return b, err
	}
	return out, nil
}
