/* Groups the code by when it runs. The kernel maps up to 2 MB around each page that is used, so code
 * that a node never runs would otherwise be resident too. The first match wins, and a pattern that
 * matches nothing is harmless. `6purlin5bench` is a path in a mangled name, and `purlin..bench` the
 * same in a trait impl. To see what a node runs, start an unstripped build under callgrind. */
SECTIONS
{
  /* Exceptions to the groups below: every node runs these as it starts. */
  .text.start : {
    *(.text.*clap_builder*derive* .text.*6purlin3cli4node* .text.*6purlin3cli3run* .text.*6purlin3cli7logging*)
    *(.text.*cli*output*printable* .text.*EscapedFields* .text.*3cli7torture*_names* .text.*7console6routes*)
    *(.text.*8protocol7records* .text.*protocol..records..*)
    /* Identical ones are merged, under the name of any of them. */
    *(.text.*drop_in_place*closure*closure* .text.*drop_in_place*Option*)
    *aws_lc*(.text.startup* .text.do_library_init .text.*cpuid_setup)
  }
  /* Only with TLS or SASL. */
  .text.security : {
    *aws_lc*(.text .text.*)
    *(.text.*rustls* .text.*webpki* .text.*x509* .text.*rcgen* .text.*jsonwebtoken* .text.*ureq*)
    *(.text.*3der* .text.*4sha2*)
  }
  /* Never in a node, unless its console is opened. */
  .text.tools : {
    *(.text.*6purlin3cli* .text.*purlin..cli..*)
    *(.text.*6purlin6client* .text.*purlin..client..*)
    *(.text.*6purlin7connect* .text.*purlin..connect..*)
    *(.text.*6purlin7torture* .text.*purlin..torture..*)
    *(.text.*6purlin6backup* .text.*purlin..backup..*)
    *(.text.*6purlin5bench* .text.*purlin..bench..* .text.*6purlin4plot* .text.*6purlin3log4dump*)
    *(.text.*6purlin7console* .text.*purlin..console..*)
    *(.text.*jaq_* .text.*postgres* .text.*pg_walstream* .text.*fuser* .text.*petgraph* .text.*4libm*)
    *(.text.*clap_complete* .text.*comfy_table* .text.*indicatif* .text.*hdrhistogram* .text.*num_bigint*)
    *(.text.*regex_* .text.*aho_corasick* .text.*jiff* .text.*chrono* .text.*binary_heap*)
  }
  /* Only once there are clients, peers or much data. */
  .text.requests : {
    *(.text.*6purlin5kafka8handlers* .text.*6purlin5kafka4apis* .text.*6purlin5kafka5rules*)
    *(.text.*6purlin8protocol* .text.*purlin..protocol..*)
    *(.text.*6purlin11coordinator5group* .text.*6purlin11coordinator3txn* .text.*6purlin3log7compact*)
    *(.text.*6purlin3rpc4peer* .text.*_ZN5tarpc* .text.*$LT$tarpc..*)
    *(.text.*serde_json..de..* .text.*SerializeMap*)
    *(.text.*OrderWrapper* .text.*TryCollect* .text.*MaybeDone*poll*)
    *(.text.*_ZN5hyper* .text.*_ZN4http* .text.*zlib_rs*)
    *(.text.*btree*bulk_steal_right* .text.*btree*merge_tracking* .text.*btree*do_merge* .text.*FlatMap*advance_by*)
    *zstd_sys*(.text .text.*)
  }
}
INSERT AFTER .text;
