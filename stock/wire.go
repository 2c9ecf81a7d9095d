// This file frames commands and queries for the log and for other nodes. Each is the msgpack array
// [kind, fields...], and each type lists its own fields.

package stock

import (
	"fmt"
	"math"
	"sync"
)

// kind encodes or decodes the start of a message with the given number of fields, at most 14.
func (c *Codec) kind(k Kind, fields byte) {
	header := mpFixArray | (1 + fields)
	if c.decoding {
		c.Check(c.next() == header && c.next() == byte(k), "wrong number of fields")
	} else {
		c.out = append(c.out, header, byte(k))
	}
}

// keyed is like kind, and also encodes or decodes the Meta that precedes the fields.
func (c *Codec) keyed(k Kind, m *Meta, fields byte) {
	c.kind(k, 4+fields)
	c.Text(&m.Caller, MaxNameBytes)
	c.Text(&m.Key, MaxKeyBytes)
	c.Time(&m.Deadline)
	c.Bool(&m.Retry)
}

// byReflection encodes or decodes a command as [kind, [struct fields...]]. It is for rare commands,
// where speed does not matter. The caller checks the limits of the fields, except those of Meta.
func (c *Codec) byReflection(command Command) {
	c.kind(command.Kind(), 1)
	c.reflected(command)
	if m := command.Head(); m != nil {
		c.Check(len(m.Caller) <= MaxNameBytes, "caller too long")
		c.Check(len(m.Key) <= MaxKeyBytes, "key too long")
	}
}

// placesPerSlab is the number of decoded orders in one allocation. They share a lifetime, and a
// larger slab would save little more.
const placesPerSlab = 32

// decodeRequest decodes the next command or query, or returns nil after an error. left counts the
// requests that remain to be decoded, including this one.
func (c *Codec) decodeRequest(left int) Request {
	start := c.off
	c.Len(0, math.MaxInt)
	kind := c.readUint(c.next(), math.MaxUint64)
	if kind > math.MaxUint8 || kinds[kind].Name == "" {
		c.stop(fmt.Errorf("%w: kind %d", ErrUnknownCommand, kind))
		return nil
	}
	c.off = start
	r := c.allocate(Kind(kind), left)
	r.fields(c)
	return r
}

func (c *Codec) allocate(k Kind, left int) Request {
	if k != KindPlace {
		return kinds[k].New()
	}
	if len(c.places) == 0 {
		c.places = make([]Place, min(left, placesPerSlab))
	}
	order := &c.places[0]
	c.places = c.places[1:]
	return order
}

// Requests encodes or decodes the elements of a list of requests between nodes. It rejects the
// leader's own commands, which no other node may cause.
func (c *Codec) Requests(list []Request) {
	for i := 0; i < len(list) && c.err == nil; i++ {
		if c.decoding {
			list[i] = c.decodeRequest(len(list) - i)
		} else {
			list[i].fields(c)
		}
		if c.err == nil && TraitsOf(list[i]).Class == Leader {
			c.stop(fmt.Errorf("%w: %v is not a request", ErrUnknownCommand, list[i].Kind()))
		}
	}
}

// encoders saves an allocation for each forwarded request.
var encoders = sync.Pool{New: func() any { return new(Codec) }}

// AppendRequest appends one element of a list of requests. On error it returns b unchanged.
func AppendRequest(b []byte, r Request) ([]byte, error) {
	c := encoders.Get().(*Codec)
	c.out = b
	r.fields(c)
	out, err := c.out, c.err
	*c = Codec{}
	encoders.Put(c)
	if err != nil {
		return b, err
	}
	return out, nil
}
