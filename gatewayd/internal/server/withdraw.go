package server

// ReviewCertificates withdraws the connections whose client certificate is no longer accepted, at all addresses. It returns
// the number of all withdrawals so far.
func (l *Listeners) ReviewCertificates() (withdrawals uint64) {
	for _, e := range l.all {
		if e.secure {
			withdrawals += e.port.ReviewCertificates()
		}
	}
	return withdrawals
}
