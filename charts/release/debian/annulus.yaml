# Settings of this member. /usr/share/doc/annulus/docs/configuration.md lists all of them.
#
# Set the name and the addresses, run `systemctl enable --now annulus`, and create the store with `annulus init`.

# Unique in the store. It can't change after the first start.
#name: node-1

data: /var/lib/annulus

# Addresses of this machine that clients and the other members reach. The default is 127.0.0.1.
#client_listen: 10.0.0.1:7070
#admin_listen: 10.0.0.1:7170
#peer_listen: 10.0.0.1:7270

# For `annulus init --tls`. The group annulus must be able to read the files.
#clients: Authenticated
#tls:
#  ca: /etc/annulus/ca.crt
#  cert: /etc/annulus/member.crt
#  key: /etc/annulus/member.key
