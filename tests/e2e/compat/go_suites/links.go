// A TCP proxy for a member's peer port. It simulates a network partition by dropping
// the traffic to and from chosen members.
package integration

import (
	"bufio"
	"bytes"
	"go.etcd.io/etcd/pkg/types"
	"io"
	"net"
	"net/http"
	"sync"
)

// links proxies the peer connections to one member. off marks the partitioned peers, and open maps
// each connection to the peer that opened it.
type links struct {
	to       string
	listener net.Listener
	mu       sync.Mutex
	off      map[types.ID]bool
	open     map[net.Conn]types.ID
}

// newLinks forwards the connections that l accepts to the address `to`.
func newLinks(l net.Listener, to string) *links {
	s := &links{to: to, listener: l, off: map[types.ID]bool{}, open: map[net.Conn]types.ID{}}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(conn)
		}
	}()
	return s
}

// cut starts or stops dropping the traffic of member id. Stopping closes that member's connections,
// because they have lost bytes.
func (s *links) cut(id types.ID, off bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.off[id] = off
	for conn, from := range s.open {
		if !off && from == id {
			conn.Close()
		}
	}
}

func (s *links) close() {
	s.listener.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	for conn := range s.open {
		conn.Close()
	}
}

// serve proxies one connection. The header of its first request identifies the peer.
func (s *links) serve(in net.Conn) {
	defer in.Close()
	out, err := net.Dial("tcp", s.to)
	if err != nil {
		return
	}
	defer out.Close()
	var head bytes.Buffer
	request, err := http.ReadRequest(bufio.NewReader(io.TeeReader(in, &head)))
	if err != nil {
		return
	}
	from, _ := types.IDFromString(request.Header.Get("X-Server-From"))
	s.mu.Lock()
	s.open[in] = from
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.open, in)
		s.mu.Unlock()
	}()
	go func() {
		defer in.Close()
		s.forward(in, out, from, nil)
	}()
	s.forward(out, in, from, head.Bytes())
}

// forward writes first to dst, and then copies from src until either connection closes.
func (s *links) forward(dst, src net.Conn, from types.ID, first []byte) {
	buffer := make([]byte, 32*1024)
	for {
		s.mu.Lock()
		off := s.off[from]
		s.mu.Unlock()
		if !off {
			if _, err := dst.Write(first); err != nil {
				return
			}
		}
		n, err := src.Read(buffer)
		if err != nil {
			return
		}
		first = buffer[:n]
	}
}
