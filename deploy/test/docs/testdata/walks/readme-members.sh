{{README: for i in 1 2 3}}
for i in 1 2 3; do cluster=--endpoints=127.0.0.1:${i}2379 ready; done
{{README: member add m4}}
cluster=--endpoints=127.0.0.1:42379 ready
