layout: home
title: All-to-all multiparty RPC for TypeScript
hero:
  text: All-to-all multiparty RPC for TypeScript
  tagline: >-
    Write Paxos, PBFT, Simplex, Mysticeti and your own protocols as server-side quorum functions,
    and test them in a deterministic simulator.
  actions:
    - { theme: brand, text: Get started, link: /contents }
    - { theme: alt, text: Open the playground, link: /playground }
    - { theme: alt, text: Write a protocol, link: /tutorials/first-protocol }
