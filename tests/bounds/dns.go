// Generates and sends DNS queries.

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

func dnsKinds() kindTable {
	forService := func(record dnsmessage.Type) loadGenerator {
		return loadGenerator{
			ordinary: dnsLoad{record, "small.service.oarlock.", times(300)},
			many:     dnsLoad{record, "large.service.oarlock.", reading(300)},
		}
	}
	return kindTable{
		"dns/A":     forService(dnsmessage.TypeA),
		"dns/AAAA":  forService(dnsmessage.TypeAAAA),
		"dns/CNAME": forService(dnsmessage.TypeCNAME),
		"dns/SRV":   forService(dnsmessage.TypeSRV),
		"dns/TXT":   forService(dnsmessage.TypeTXT),
		"dns/ANY":   forService(dnsmessage.TypeALL),
		"dns/SOA":   {ordinary: dnsLoad{dnsmessage.TypeSOA, "oarlock.", times(300)}},
		"dns/NS":    {ordinary: dnsLoad{dnsmessage.TypeNS, "oarlock.", times(300)}},
	}
}

// dnsLoad asks one question. Half of the requests are a datagram, and half are a pipeline of 20 queries over TCP.
type dnsLoad struct {
	record dnsmessage.Type
	name   string
	size   loadTraits
}

func (l dnsLoad) traits() loadTraits { return l.size }

func (l dnsLoad) prepare(c *carelessClient) (requestSender, error) {
	if err := c.setUp([]setupStep{smallService, largeService}); err != nil {
		return nil, err
	}
	question := dnsmessage.Question{Name: dnsmessage.MustNewName(l.name), Type: l.record, Class: dnsmessage.ClassINET}
	query, err := (&dnsmessage.Message{Questions: []dnsmessage.Question{question}}).Pack()
	if err != nil {
		return nil, err
	}

	address := c.bed.target().address(dnsPort)
	send := func(ctx context.Context, number int) error {
		if number%2 == 1 {
			return askByUDP(address, query)
		}
		socket, err := c.dial(ctx, address)
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, func() { socket.Close() })
		return askByTCP(socket, query)
	}
	// Answers come from a cache, which learns of new services a little later.
	return send, c.bed.eventually(answerTimeout(), func(ctx context.Context) error { return send(ctx, 0) })
}

func askByUDP(address string, query []byte) error {
	socket, err := net.Dial("udp", address)
	if err != nil {
		return err
	}
	defer socket.Close()
	socket.SetDeadline(time.Now().Add(300 * time.Millisecond))
	if _, err := socket.Write(query); err != nil {
		return err
	}
	answer := make([]byte, 512)
	length, err := socket.Read(answer)
	if err != nil {
		return err
	}
	return checkDNSAnswer(answer[:length])
}

func askByTCP(socket net.Conn, query []byte) error {
	const queries = 20
	frame := append(binary.BigEndian.AppendUint16(nil, uint16(len(query))), query...)
	if _, err := socket.Write(bytes.Repeat(frame, queries)); err != nil {
		return err
	}
	for range queries {
		var length uint16
		if err := binary.Read(socket, binary.BigEndian, &length); err != nil {
			return err
		}
		answer := make([]byte, length)
		if _, err := io.ReadFull(socket, answer); err != nil {
			return err
		}
		if err := checkDNSAnswer(answer); err != nil {
			return err
		}
	}
	return nil
}

func checkDNSAnswer(answer []byte) error {
	header, err := new(dnsmessage.Parser).Start(answer)
	switch {
	case err != nil || header.RCode == dnsmessage.RCodeSuccess:
		return err
	case header.RCode == dnsmessage.RCodeServerFailure:
		return errOverloaded
	}
	return fmt.Errorf("DNS answered %v", header.RCode)
}
