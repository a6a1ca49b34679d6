package pods

import "fmt"

// LeasePrefix begins the keys of node leases.
const LeasePrefix = "/registry/leases/kube-node-lease/"

const (
	leaseSeconds = 40
	renewSeconds = 10
)

func nodeName(n int) string {
	return fmt.Sprintf("ip-10-%d-%d-%d.eu-west-1.compute.internal", n>>16, n>>8&0xff, n&0xff)
}

// LeaseKey returns the key of the Lease object of node n.
func LeaseKey(n int) string { return LeasePrefix + nodeName(n) }

// EncodeLease returns the Lease object of node n after a number of renewals. It has about 550 bytes.
// The field numbers are those of k8s.io/api/coordination/v1.
func EncodeLease(n, renewals int) []byte {
	const apiVersion = "coordination.k8s.io/v1"
	r, name := newRandom(n, 0), nodeName(n)
	uid, nodeUID, created := r.uid(), r.uid(), firstCreation+r.IntN(creationPeriod)
	renewed := firstCreation + creationPeriod + renewals*renewSeconds
	fields := `{"f:metadata":{` + field("ownerReferences", `"k:{\"uid\":\"`+nodeUID+`\"}":{}`) + `},"f:spec":{` +
		leaves("holderIdentity leaseDurationSeconds renewTime") + "}}"
	metadata := text(1, name).text(2, "").text(3, "kube-node-lease").text(4, "").text(5, uid).text(6, "").number(7, 0).time(8, created).
		sub(13, text(1, "Node").text(3, name).text(4, nodeUID).text(5, "v1")).
		sub(17, text(1, "kubelet").text(2, "Update").text(3, apiVersion).time(4, renewed).text(6, "FieldsV1").sub(7, text(1, fields)).text(8, ""))
	renewTime := number(1, renewed).number(2, 1000*newRandom(n, renewals+1).IntN(1_000_000))
	spec := text(1, name).number(2, leaseSeconds).sub(4, renewTime)
	return message("k8s\x00").sub(1, text(1, apiVersion).text(2, "Lease")).sub(2, sub(1, metadata).sub(2, spec)).text(3, "").text(4, "")
}
