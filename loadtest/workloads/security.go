// Prepares the cells that use authentication or TLS.

package main

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func password(user string) string {
	return user + "'s password"
}

// enableAuth adds the user app, who may read and write /app/, and enables authentication.
func enableAuth() {
	client := must(dial(0))
	must(client.RoleAdd(background, "root"))
	must(client.RoleAdd(background, "app"))
	end := clientv3.GetPrefixRangeEnd("/app/")
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	must(client.RoleGrantPermission(background, "app", "/app/", end, readWrite))
	for _, name := range []string{"root", "app"} {
		must(client.UserAdd(background, name, password(name)))
		must(client.UserGrantRole(background, name, name))
	}
	must(client.AuthEnable(background))
	if _, err := client.Put(background, "/app/anonymous", ""); err == nil {
		exitOn(errors.New("auth is enabled, but an anonymous client can write"))
	}
	time.Sleep(300 * time.Millisecond) // lets the followers apply the change
}

// writeCertificates writes ca, member and client, each as .crt and .key, to the directory -certs.
func writeCertificates() {
	ca := certificateTemplate(1, "ca")
	ca.IsCA = true
	ca.KeyUsage = x509.KeyUsageCertSign
	ca.SubjectKeyId = []byte{1} // Any identifier will do, as there is only one CA.
	caKey := must(rsa.GenerateKey(rand.Reader, 2048))
	writeCertificate(ca, caKey, ca, caKey)
	for index, name := range []string{"member", "client"} {
		leaf := certificateTemplate(int64(index+2), name)
		leaf.KeyUsage = x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment
		leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
		leaf.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
		writeCertificate(leaf, must(rsa.GenerateKey(rand.Reader, 2048)), ca, caKey)
	}
}

func certificateTemplate(serial int64, name string) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          big.NewInt(serial),
		Subject:               pkix.Name{CommonName: name},
		BasicConstraintsValid: true,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(48 * time.Hour),
	}
}

func writeCertificate(
	template *x509.Certificate, key *rsa.PrivateKey, ca *x509.Certificate, caKey *rsa.PrivateKey,
) {
	name := template.Subject.CommonName
	signed := must(x509.CreateCertificate(rand.Reader, template, ca, &key.PublicKey, caKey))
	writePEM(name+".crt", "CERTIFICATE", signed)
	writePEM(name+".key", "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key))
}

func writePEM(file, kind string, der []byte) {
	encoded := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
	exitOn(os.WriteFile(filepath.Join(*certs, file), encoded, 0o600))
}
