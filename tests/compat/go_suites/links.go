// What stands before a member's peer port, and loses what members say that are cut off.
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

type links struct {
	to       string
	listener net.Listener
	mu       sync.Mutex
	off      map[types.ID]bool
	open     map[net.Conn]types.ID
}

// newLinks passes what comes to l on to the port `to`.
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

// cut loses from now on what member id says here, or lets it begin anew.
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
		s.pass(in, out, from, nil)
	}()
	s.pass(out, in, from, head.Bytes())
}

// pass writes first, and then what comes from src, until either ends.
func (s *links) pass(dst, src net.Conn, from types.ID, first []byte) {
	part := make([]byte, 32*1024)
	for {
		s.mu.Lock()
		off := s.off[from]
		s.mu.Unlock()
		if !off {
			if _, err := dst.Write(first); err != nil {
				return
			}
		}
		n, err := src.Read(part)
		if err != nil {
			return
		}
		first = part[:n]
	}
}
