{
{{README: go install}}
} &
ready
{{README: put /hello world}}
holds /hello world
