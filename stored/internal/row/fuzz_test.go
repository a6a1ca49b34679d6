package row

import (
	"reflect"
	"testing"
)

// FuzzRows: what a decoder accepts is what its encoder writes, so that no damage is
// taken for another row.
func FuzzRows(f *testing.F) {
	f.Add(byte(0), (&Meta{ClusterID: 1, Revision: 9, Compact: -1, Alarms: []Alarm{{Member: 1, Type: 2}}}).Encode())
	f.Add(byte(1), (&History{Stamp: 1, Hash: 2, Changes: []Change{{Key: []byte("k"), Delete: true}}}).Encode())
	f.Add(byte(2), (&Lease{GrantIndex: 1, TTL: 60, Remaining: 5, GrantStamp: 3}).Encode())
	f.Add(byte(3), (&Session{Nonce: []byte("n"), Owner: "o"}).Encode())
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		switch kind % 4 {
		case 0:
			again(t, b, DecodeMeta, (*Meta).Encode)
		case 1:
			again(t, b, DecodeHistory, (*History).Encode)
		case 2:
			again(t, b, DecodeLease, (*Lease).Encode)
		case 3:
			again(t, b, DecodeSession, (*Session).Encode)
		}
	})
}

func again[T any](t *testing.T, b []byte, decode func([]byte) (T, error), encode func(*T) []byte) {
	v, err := decode(b)
	if err != nil {
		return
	}
	same, err := decode(encode(&v))
	if err != nil || !reflect.DeepEqual(v, same) {
		t.Fatalf("%x is %+v, and then %+v, %v", b, v, same, err)
	}
}
