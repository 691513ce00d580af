---
# Example: three datacenters of three machines. The first one founds the fleet.
# Machines that share a power feed or a switch must share that label.
holdfast:
  children:
    la:
      vars:
        holdfast_datacenter: la
        holdfast_datacenter_settings:
          fleet:
            dns:
              server: 192.0.2.53
      hosts:
        la1.example.net:
          holdfast_id: 1
          holdfast_power: A
          holdfast_network: 1
          holdfast_public: [192.0.2.11]
        la2.example.net:
          holdfast_id: 2
          holdfast_power: B
          holdfast_network: 2
          holdfast_public: [192.0.2.12]
        la3.example.net:
          holdfast_id: 3
          holdfast_power: C
          holdfast_network: 3
          holdfast_public: [192.0.2.13]
    lv:
      vars:
        holdfast_datacenter: lv
        holdfast_datacenter_settings:
          fleet:
            dns:
              server: 198.51.100.53
      hosts:
        lv1.example.net:
          holdfast_id: 1
          holdfast_power: A
          holdfast_network: 1
          holdfast_public: [198.51.100.11]
        lv2.example.net:
          holdfast_id: 2
          holdfast_power: B
          holdfast_network: 2
          holdfast_public: [198.51.100.12]
        lv3.example.net:
          holdfast_id: 3
          holdfast_power: C
          holdfast_network: 3
          holdfast_public: [198.51.100.13]
    ny:
      vars:
        holdfast_datacenter: ny
        holdfast_datacenter_settings:
          fleet:
            dns:
              server: 203.0.113.53
      hosts:
        ny1.example.net:
          holdfast_id: 1
          holdfast_power: A
          holdfast_network: 1
          holdfast_public: [203.0.113.11]
        ny2.example.net:
          holdfast_id: 2
          holdfast_power: B
          holdfast_network: 2
          holdfast_public: [203.0.113.12]
        ny3.example.net:
          holdfast_id: 3
          holdfast_power: C
          holdfast_network: 3
          holdfast_public: [203.0.113.13]
