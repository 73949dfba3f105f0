//! The usage line and the text of `--help`.

/// vblade's usage line, without the program's name at its beginning.
pub const USAGE: &str =
    "[-b bufcnt] [-o offset] [-l length] [-d ] [-s] [-r] [ -m mac[,mac...] ] shelf slot netif filename";

/// What `--help` prints after the usage line.
pub const HELP: &str = "
Export a file or block device over ATA over Ethernet. netif may be several
interfaces, as in eth1,eth2. SIGHUP reads the table and the sizes of the disks
again.

  -b bufcnt        messages the target says it can queue (128)
  -o offset        sectors to skip at the beginning (0)
  -l length        sectors to export (all that follow)
  -d               direct I/O for reads of a regular file too; block devices always
                   have it
  -s               O_SYNC: timestamps durable too
  -r               read only
  -m mac[,mac...]  serve these MAC addresses only
  --fixed-mask     refuse changes of the -m list that come over the network
  --exclusive      open a block device O_EXCL: not even device-mapper of this host
                   can use it then
  --disk-id NAME   name of the disk, the same on every host that exports this very
                   disk at this address
  --replaces PV    serve this disk although the address had that physical volume
  --write-back     unsafe: answer writes before they are on stable storage
  --engine NAME    how to use the disk: io_uring or threads (io_uring where
                   the kernel allows it)
  --config FILE    serve the exports that FILE lists, one on each line, written as
                   on the command line
  --control PATH   listen on this socket, for fence_aoemask, aoe-stat and others
  --state DIR      keep the mask list, the reservation, the config string, the
                   denied hosts and each address's physical volume over a restart
  --no-sandbox     do not drop privileges
  --ready-fd N     write a newline to descriptor N when serving
  --help           print this
  --version        print the version
";
