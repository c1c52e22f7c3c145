/* Code that an agent needs only for a repair, or never, lies apart from the rest. The kernel maps a program in pieces of
   64 KiB to 2 MiB: mixed with what each look runs, all of it would be resident. A name that matches nothing does no harm. */
SECTIONS {
    .text.seldom : {
        *(.text.*kube* .text.*k8s_openapi* .text.*jsonpath* .text.*tungstenite* .text.*saphyr*)
        *(.text.*_ZN2h2* .text.*h2..* .text.*hyper* .text.*reqwest* .text.*tower* .text.*_ZN4http* .text.*http..*)
        *(.text.*tonic* .text.*prost* .text.*etcd_client* .text.*7actions* .text.*..actions..*)
        *(.text.*clap* .text.*annotate_snippets* .text.*gimli* .text.*addr2line*)
        *(.text.*webpki* .text.*rustls* .text.*_ZN4ring*)
        *(.text.*4sort* .text.*aho_corasick* .text.*libyaml* .text.*serde_yaml* .text.*_ZN3url* .text.*idna*)
        *(.text.*regex* .text.*4etcd6client* .text.*etcd..client* .text.*4etcd7scratch* .text.*4etcd6around*)
        *(.text.*4host4node* .text.*host..node* .text.*9diagnosis* .text.*..diagnosis..*)
        *libring-*:*(.text .text.*)
    }
} INSERT AFTER .text;
